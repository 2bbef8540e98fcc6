//! `highwater bench mixed`.

use std::num::NonZeroU8;

use clap::builder::TypedValueParser;
use highwater_bench::{MixedLoad, MixedReport, Side, mixed};
use serde_json::json;

use super::progress::watched;
use super::{Load, megabytes, percentiles_text, unsent_text, usage_text, with_kind};
use crate::exit::Failure;
use crate::print::Printer;

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// How many producers send side by side.
    #[arg(long, value_name = "N", default_value_t = 1)]
    producers: usize,
    /// How many consumers read side by side, each its share of the partitions.
    #[arg(long, value_name = "N", default_value_t = 1)]
    consumers: usize,
    /// How many times each record is read, up to 255: by as many sets of those consumers, each with
    /// connections and a thread of its own. What all of them read is added up.
    #[arg(long, value_name = "N", default_value_t = NonZeroU8::MIN)]
    #[arg(value_parser = clap::value_parser!(u8).range(1..).try_map(NonZeroU8::try_from))]
    fan_out: NonZeroU8,
    /// How many bytes of one partition a fetch asks for at most; a batch is always answered whole
    /// [default: what the client asks for by itself, 2 MiB].
    #[arg(long, value_name = "BYTES")]
    fetch_bytes: Option<usize>,
    /// How long a batch waits for more, in milliseconds, as in 0.5.
    #[arg(long, value_name = "MS", default_value_t = 5.0, value_parser = super::milliseconds)]
    linger_ms: f64,
    /// Records a second, of all producers together [default: as many as are acknowledged].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    rate: Option<u32>,
    #[command(flatten)]
    load: Load,
}

impl Arguments {
    pub(super) async fn run(self, printer: Printer) -> Result<(), Failure> {
        self.load.begin(printer).await?;
        let (against, quic) = (
            self.load.against.clone(),
            self.load.measured.cluster.is_quic(),
        );
        let files = self.load.measured.conditions.files();
        let ceilings = match self.rate {
            Some(_) => against.sync(printer)?,
            None => against.both(files, quic, printer).await?,
        };
        let cluster = self.load.measured.cluster.builder(false)?;
        let rate = self.rate;
        let load = MixedLoad {
            produce: self.load.produce(self.producers, self.linger_ms, rate),
            consumers: self.consumers,
            fan_out: self.fan_out,
            fetch_bytes: self.fetch_bytes,
        };
        let produce = &load.produce;
        let whole = produce.warm_up + produce.duration;
        let run = watched(whole, &produce.progress, mixed(&cluster, &load));
        let (report, disk) = against.beside(rate, run).await?;
        let ratios = ceilings
            .produced(report.produced.bytes_per_second, report.acknowledged.p50_us)
            .and(ceilings.consumed(report.consumed.bytes_per_second))
            .and(disk);
        printer.line(
            || text(&report) + &ratios.text(),
            || {
                let mut object = with_kind("mixed", json!(report));
                object["rate"] = json!(rate);
                object["fan_out"] = json!(load.fan_out);
                ratios.put(object)
            },
        )
    }
}

fn text(report: &MixedReport) -> String {
    format!(
        "produced {}, consumed {} over {:.0} s{}; acknowledged after {}; read after {}; for what \
         was produced, {}",
        side_text(&report.produced),
        side_text(&report.consumed),
        report.seconds,
        unsent_text(report.unsent),
        percentiles_text(&report.acknowledged),
        percentiles_text(&report.read),
        usage_text(&report.usage),
    )
}

fn side_text(side: &Side) -> String {
    format!(
        "{:.1} MB/s, {} records/s",
        megabytes(side.bytes_per_second),
        side.records_per_second
    )
}
