//! Where the placement is stored, so that it survives the process.

use std::sync::Arc;

use annulus_replica::storage::DataDir;
use annulus_ring::Placement;
use uuid::Uuid;

use super::file;
#[cfg(feature = "simulation")]
use super::sim_file::SimFile;
use super::store::InstallError;
use crate::tasks::blocking;

/// Where the placement is stored, so that it survives the process.
#[derive(Debug)]
pub enum PlacementStorage {
    /// The placement is not stored, and ends with the process.
    #[cfg(any(test, feature = "simulation"))]
    Nowhere,
    /// In a file in the data directory.
    DataDir(Arc<DataDir>),
    /// In a file on a simulated disk.
    #[cfg(feature = "simulation")]
    Simulated(SimFile),
}

impl PlacementStorage {
    /// Reads the stored placement; `None`: there is none yet.
    pub(super) async fn read(&self) -> Result<Option<Placement>, InstallError> {
        match self {
            #[cfg(any(test, feature = "simulation"))]
            Self::Nowhere => Ok(None),
            Self::DataDir(data_dir) => {
                let data_dir = data_dir.clone();
                Ok(blocking(move || file::read(data_dir.path())).await?)
            }
            #[cfg(feature = "simulation")]
            Self::Simulated(file) => Ok(file.read()),
        }
    }

    /// Stores a placement. It is durable when this returns.
    pub(super) async fn write(&self, placement: &Arc<Placement>) -> Result<(), InstallError> {
        match self {
            #[cfg(any(test, feature = "simulation"))]
            Self::Nowhere => Ok(()),
            Self::DataDir(data_dir) => {
                let (data_dir, placement) = (data_dir.clone(), placement.clone());
                blocking(move || {
                    data_dir.join_cluster(placement.cluster_id())?;
                    Ok(file::write(data_dir.path(), &placement)?)
                })
                .await
            }
            #[cfg(feature = "simulation")]
            Self::Simulated(file) => {
                file.write(placement);
                Ok(())
            }
        }
    }

    /// Returns the cluster that the data belongs to, once known.
    pub(super) fn cluster(&self) -> Option<Uuid> {
        match self {
            #[cfg(any(test, feature = "simulation"))]
            Self::Nowhere => None,
            Self::DataDir(data_dir) => data_dir.cluster_id(),
            #[cfg(feature = "simulation")]
            Self::Simulated(file) => file.read().map(|placement| placement.cluster_id()),
        }
    }
}
