//! Free and total space of the data directory's file system.

use std::fmt;
use std::path::PathBuf;

use annulus_replica::metrics::{gauged, report_gauge};
use annulus_replica::storage::free_space::disk_space;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;

/// Metrics of disk space, determined at every scrape.
#[derive(Debug)]
pub(super) struct DiskCollector {
    pub(super) data_dir: PathBuf,
}

impl Collector for DiskCollector {
    fn encode(&self, mut encoder: DescriptorEncoder) -> Result<(), fmt::Error> {
        // If the space can't be determined, the metric is left out: an invented value would be worse.
        let Ok(space) = disk_space(&self.data_dir) else {
            return Ok(());
        };
        let (free, total) = (gauged(space.free_bytes), gauged(space.total_bytes));
        let help = "Free bytes of the data directory's file system";
        report_gauge(&mut encoder, "disk_free_bytes", help, free)?;
        let help = "Used and free bytes of the data directory's file system";
        report_gauge(&mut encoder, "disk_total_bytes", help, total)
    }
}
