//! Free and total space of the data directory's file system.

use std::fmt;
use std::path::{Path, PathBuf};

use annulus_replica::metrics::gauged;
use annulus_replica::metrics::report_gauge;
use annulus_replica::storage::free_space::disk_space;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;

/// Metrics of disk space, determined at every scrape.
#[derive(Debug)]
pub(super) struct DiskCollector {
    data_dir: PathBuf,
}

impl DiskCollector {
    pub(super) fn new(data_dir: &Path) -> Self {
        Self {
            data_dir: data_dir.to_owned(),
        }
    }
}

impl Collector for DiskCollector {
    fn encode(&self, mut encoder: DescriptorEncoder) -> Result<(), fmt::Error> {
        // If the space can't be determined, the metric is left out: an invented value would be worse.
        let Ok(space) = disk_space(&self.data_dir) else {
            return Ok(());
        };
        for (name, help, bytes) in [
            (
                "disk_free_bytes",
                "Free bytes of the data directory's file system",
                space.free_bytes,
            ),
            (
                "disk_total_bytes",
                "Used and free bytes of the data directory's file system",
                space.total_bytes,
            ),
        ] {
            report_gauge(&mut encoder, name, help, gauged(bytes))?;
        }
        Ok(())
    }
}
