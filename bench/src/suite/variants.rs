//! Other loads than the suite's own, each in turns with the one that it is compared with: what a shared
//! disk gives changes by half within minutes.

use anyhow::Result;
use highwater_client::TopicName;

use super::ceilings::{self, REPLICAS};
use super::{
    Cost, Figure, Goal, Measured, RETENTION_BYTES, SEGMENT_BYTES, Shape, megabytes, spread,
};
use crate::pipeline::{PARTITIONS_MAX, PipelineLoad};
use crate::produce::{ProduceReport, produce};
use crate::spread::Spread;

/// The size of a small record, in bytes.
const SMALL_RECORD_BYTES: usize = 100;

/// Partitions of the variant with many: as many as the bare path can have.
const MANY_PARTITIONS: u32 = PARTITIONS_MAX as u32;

/// Batches that so many partitions fill, in bytes. The last is what Kafka's producer sends by default.
const SMALL_BATCH_BYTES: [usize; 2] = [64 << 10, 16 << 10];

/// The files of each of many partitions, in bytes. A replica has three when it retains as little as it can, so all
/// of them take 9 GB, about as much as the few have. Larger ones would cost fewer syncs, but a virtual disk is the
/// slower the more of it is in use (`docs/performance/latency.md`, "A machine that is not always there").
const SMALL_SEGMENT_BYTES: u64 = 1 << 20;

/// How many warm-ups a new topic of many partitions is written to first: its files are small in the
/// beginning, and grow as they are filled.
const WARM_UPS_OF_MANY: u32 = 10;

/// A load, and right before it the one that it is compared with.
struct Turn {
    of: ProduceReport,
    variant: ProduceReport,
    /// What the bare path acknowledged after them, in 10^6 bytes a second.
    bare: Option<f64>,
}

impl Measured<'_> {
    pub(super) async fn variants(
        &mut self,
        nodes: u16,
        show: &mut impl FnMut(Figure) -> Result<()>,
    ) -> Result<()> {
        let own = self.suite.shape();
        let one = Shape {
            producers: 1,
            ..own
        };
        let small = Shape {
            record_bytes: SMALL_RECORD_BYTES,
            ..own
        };
        let mut variants = [(one, Vec::new()), (small, Vec::new())];
        for _ in 0..self.suite.runs {
            let of = self.run(own, Goal::Produce).await?.produced;
            for (shape, turns) in &mut variants {
                turns.push(Turn {
                    of: of.clone(),
                    variant: self.run(*shape, Goal::Produce).await?.produced,
                    bare: None,
                });
            }
        }
        for (shape, turns) in variants {
            show(figure(own, shape, &turns))?;
        }
        self.many_partitions(nodes, show).await
    }

    /// Both topics last through all turns, so that these are short and alike. A disk may slow down under
    /// a long warm-up, and would do that to one side only if each turn had a new topic to warm up.
    async fn many_partitions(
        &mut self,
        nodes: u16,
        show: &mut impl FnMut(Figure) -> Result<()>,
    ) -> Result<()> {
        let own = self.suite.shape();
        let few_topic = self
            .topic(own.partitions, SEGMENT_BYTES, Some(RETENTION_BYTES))
            .await?;
        let many_topic = self
            .topic(MANY_PARTITIONS, SMALL_SEGMENT_BYTES, Some(1))
            .await?;
        let shapes = SMALL_BATCH_BYTES.map(|batch_bytes| {
            let few = Shape {
                batch_bytes,
                memory_bytes: 2 * own.memory_bytes,
                ..own
            };
            let partitions = MANY_PARTITIONS;
            (few, Shape { partitions, ..few })
        });
        let (few, many) = shapes[0];
        // For one size only: to make and delete its files again would keep the disk busy for the next turns.
        let load = PipelineLoad {
            batch_bytes: many.batch_bytes,
            partitions: PARTITIONS_MAX,
            ..ceilings::pipeline_load(self.suite)
        };
        let mut path = match nodes >= REPLICAS {
            true => Some(self.processes.bare_path(self.folder, &load).await?),
            false => None,
        };
        let warm_up = own.warm_up * WARM_UPS_OF_MANY;
        self.fill(&many_topic, Shape { warm_up, ..many }).await?;
        self.fill(&few_topic, few).await?;

        for (few, many) in shapes {
            let is_alike = many.batch_bytes == load.batch_bytes;
            let mut path = path.as_mut().filter(|_| is_alike);
            let mut turns = Vec::new();
            for _ in 0..self.suite.runs {
                let of = self.fill(&few_topic, few).await?;
                let variant = self.fill(&many_topic, many).await?;
                let bare = match &mut path {
                    Some(path) => Some(self.bare_turn(path).await?),
                    None => None,
                };
                turns.push(Turn { of, variant, bare });
            }
            if let Some(path) = path {
                show(Figure::Pipeline(path.report()))?;
            }
            show(figure(few, many, &turns))?;
        }
        Ok(())
    }

    async fn fill(&self, topic: &TopicName, shape: Shape) -> Result<ProduceReport> {
        self.rest().await;
        produce(&self.client, &self.load(topic.clone(), shape, None)).await
    }
}

fn figure(of: Shape, shape: Shape, turns: &[Turn]) -> Figure {
    let rate = |turn: &Turn| megabytes(turn.variant.bytes_per_second);
    let of_rate = |turn: &Turn| megabytes(turn.of.bytes_per_second.max(1));
    let by_bare = turns.iter().map(|turn| Some(rate(turn) / turn.bare?));
    let by_bare: Option<Vec<f64>> = by_bare.collect();
    Figure::Variant {
        shape,
        mb_per_second: spread(turns, rate),
        records_per_second: spread(turns, |turn| turn.variant.records_per_second as f64),
        cost: Cost::of(turns.iter().map(|turn| &turn.variant)),
        ratio: spread(turns, |turn| rate(turn) / of_rate(turn)).median,
        of,
        of_mb_per_second: spread(turns, of_rate),
        ratio_to_pipeline: by_bare.map(|ratios| Spread::of(ratios).median),
    }
}
