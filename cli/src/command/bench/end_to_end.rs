//! `highwater bench end-to-end`.

use std::sync::Arc;
use std::time::Duration;

use highwater_bench::{EndToEndLoad, EndToEndReport, end_to_end};
use serde_json::json;

use super::progress::watched;
use super::{Load, megabytes, percentiles_text, unsent_text, usage_text, with_kind};
use crate::exit::Failure;
use crate::print::Printer;

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// Records a second.
    #[arg(long, value_name = "N", default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// How long a batch waits for more, in milliseconds, as in 0.5.
    #[arg(long, value_name = "MS", default_value_t = 1.0, value_parser = super::milliseconds)]
    linger_ms: f64,
    #[command(flatten)]
    load: Load,
}

impl Arguments {
    pub(super) async fn run(self, printer: Printer) -> Result<(), Failure> {
        self.load.begin(printer).await?;
        let against = self.load.against.clone();
        let ceilings = against.sync(printer)?;
        let cluster = self.load.measured.cluster.builder(false)?;
        let (rate, batching) = (self.rate, self.load.batching(self.linger_ms));
        let content = self.load.content();
        let load = EndToEndLoad {
            topic: self.load.topic,
            content,
            rate,
            batching,
            warm_up: Duration::from_secs_f64(self.load.warm_up),
            duration: Duration::from_secs_f64(self.load.seconds),
            seed: self.load.seed,
            server_pids: self.load.measured.server_pid,
            progress: Arc::default(),
        };
        let whole = load.warm_up + load.duration;
        let run = watched(whole, &load.progress, end_to_end(&cluster, &load));
        let (report, disk) = against.beside(Some(rate), run).await?;
        let ratios = ceilings.produced(0, report.acknowledged.p50_us);
        let ratios = ratios.and(disk);
        printer.line(
            || text(&report) + &ratios.text(),
            || {
                let mut object = with_kind("end_to_end", json!(report));
                object["rate"] = json!(rate);
                ratios.put(object)
            },
        )
    }
}

fn text(report: &EndToEndReport) -> String {
    format!(
        "{:.1} MB/s, {} records/s over {:.0} s{}; acknowledged after {}; read after {}; {}",
        megabytes(report.bytes_per_second),
        report.records_per_second,
        report.seconds,
        unsent_text(report.unsent),
        percentiles_text(&report.acknowledged),
        percentiles_text(&report.read),
        usage_text(&report.usage),
    )
}
