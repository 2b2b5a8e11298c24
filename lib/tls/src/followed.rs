//! Values that are read from the files of a directory, and again when the files change.
//!
//! Kubernetes renews the files of a mounted Secret while its pod runs. Files that can't be used, or that don't belong
//! together because only some of them are new yet, are ignored. So are certificates that nobody would accept, as long
//! as the present ones are valid.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::UnixTime;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::credentials::{CertificateError, unusable};

/// A value that is stored in several files.
pub trait InFiles: fmt::Display + Sized {
    /// Names of the files.
    const NAMES: &'static [&'static str];
    /// Number of files, from the first, that must exist.
    const NEEDED: usize;

    /// Reads the value from the files. Fails if they can't be used, or don't belong together.
    fn read(files: &Files) -> Result<Self, CertificateError>;

    /// Checks that others would accept the value's certificate at this time.
    fn check(&self, now: UnixTime) -> Result<(), CertificateError>;

    /// Returns the time at which the value expires, as the time since 1970.
    fn ends(&self) -> Option<Duration>;

    /// Checks that the value may follow the previous one: it has the same holder, and is not more open by an omission.
    fn check_same(&self, _before: &Self) -> Result<(), CertificateError> {
        Ok(())
    }
}

/// Contents of the files, in the order of their names. A file that does not exist counts as empty.
#[derive(PartialEq, Eq)]
pub struct Files(Vec<Vec<u8>>);

impl Files {
    /// Returns the content of one file, by its position in the list of names.
    pub fn get(&self, file: usize) -> &[u8] {
        self.0.get(file).map_or_default(Vec::as_slice)
    }

    async fn read<T: InFiles>(directory: &Path) -> Result<Self, CertificateError> {
        let mut files = Vec::new();
        for (place, name) in T::NAMES.iter().enumerate() {
            let path = directory.join(name);
            let file = match tokio::fs::read(&path).await {
                // It may be in the middle of being written, and must not pass for one that does not exist.
                Ok(file) if file.is_empty() && place >= T::NEEDED => {
                    return Err(unusable(name, "it is empty"));
                }
                Ok(file) => file,
                Err(error) if place >= T::NEEDED && error.kind() == io::ErrorKind::NotFound => {
                    Vec::new()
                }
                Err(source) => return Err(CertificateError::Read { path, source }),
            };
            files.push(file);
        }
        Ok(Self(files))
    }
}

/// A value that is read from files, and again when they change. Cheap to clone; all clones share the value.
pub struct Followed<T>(Arc<Inner<T>>);

struct Inner<T> {
    directory: PathBuf,
    held: watch::Sender<(Arc<T>, Arc<Files>)>,
    /// Why the files were not taken when they were read last.
    refusal: watch::Sender<Option<String>>,
}

impl<T> Clone for Followed<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> fmt::Debug for Followed<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Followed").field(&self.0.directory).finish()
    }
}

impl<T: InFiles> Followed<T> {
    /// Reads the value from the files of a directory.
    pub async fn open(directory: &Path) -> Result<Self, CertificateError> {
        let files = Files::read::<T>(directory).await?;
        let held = (Arc::new(T::read(&files)?), Arc::new(files));
        Ok(Self(Arc::new(Inner {
            directory: directory.to_owned(),
            held: watch::Sender::new(held),
            refusal: watch::Sender::new(None),
        })))
    }

    /// Returns the present value.
    pub fn held(&self) -> Arc<T> {
        self.0.held.borrow().0.clone()
    }

    /// Waits until the present value meets the condition.
    pub async fn until(&self, mut wanted: impl FnMut(&Arc<T>) -> bool) {
        let mut changes = self.0.held.subscribe();
        // This fails only if the sender is dropped, but `self` holds it.
        let _ = changes.wait_for(|(held, _)| wanted(held)).await;
    }

    /// Returns the time at which the present value expires, as the time since 1970.
    pub fn ends(&self) -> Option<Duration> {
        self.held().ends()
    }

    /// Returns why the files could not be used when they were read last; `None` if the present value is theirs.
    pub fn refusal(&self) -> Option<String> {
        self.0.refusal.borrow().clone()
    }

    /// Reads the files again. Returns whether the value has changed.
    pub async fn refresh(&self) -> Result<bool, CertificateError> {
        let taken = self.take_files().await;
        let refusal = taken.as_ref().err().map(ToString::to_string);
        self.0.refusal.send_replace(refusal);
        taken
    }

    async fn take_files(&self) -> Result<bool, CertificateError> {
        let files = Files::read::<T>(&self.0.directory).await?;
        if *self.0.held.borrow().1 == files {
            return Ok(false);
        }
        let (next, before) = (T::read(&files)?, self.held());
        next.check_same(&before)?;
        let now = UnixTime::now();
        if let Err(error) = next.check(now)
            && before.check(now).is_ok()
        {
            return Err(error);
        }
        let next = (Arc::new(next), Arc::new(files));
        self.0.held.send_replace(next);
        Ok(true)
    }

    /// Reads the files again at this interval, for as long as the future is polled.
    pub async fn follow(self, every: Duration) {
        let mut counts = true;
        loop {
            let checked = self.held().check(UnixTime::now());
            if let (Err(error), true) = (&checked, counts) {
                tracing::error!(of = %self.held(), %error, "nobody trusts these certificates: renew them");
            }
            counts = checked.is_ok();
            sleep(every).await;
            let told = self.refusal();
            match self.refresh().await {
                Ok(true) => tracing::info!(of = %self.held(), "new certificates"),
                Err(error) if self.refusal() != told => {
                    tracing::warn!(%error, "new certificates can't be used; the old ones still are");
                }
                Ok(false) | Err(_) => {}
            }
        }
    }
}
