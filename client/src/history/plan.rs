//! The storage of an undo plan. All file operations run outside the threads of the runtime.

use std::fmt::{Debug, Display};
use std::fs::File;
use std::io::{self, ErrorKind, Read, Seek, Write};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::UNIX_EPOCH;

use raftkv_protocol::{ClusterId, DiffPage, ErrorCode, Failure, UndoPlan, UndoSubject};
use tempfile::SpooledTempFile;

use crate::error::Error;

/// Size up to which a plan needs no temporary file, in bytes.
const MEMORY_BYTES: usize = 16 << 20;

trait Storage: Read + Write + Seek + Debug + Send {
    /// Makes the content durable, if another process can use it.
    fn sync(&self) -> io::Result<()>;
}

impl Storage for SpooledTempFile {
    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}

impl Storage for Arc<File> {
    fn sync(&self) -> io::Result<()> {
        self.sync_all()
    }
}

/// A plan that the clones of an undo share.
#[derive(Clone, Debug)]
pub(super) struct Plan(Arc<Mutex<UndoPlan<Box<dyn Storage>>>>);

impl Plan {
    /// Opens the plan in a file, or starts a temporary one.
    pub(super) async fn open(
        file: Option<Arc<File>>,
        cluster: Option<ClusterId>,
        subject: UndoSubject,
    ) -> Result<Plan, Error> {
        let storage: Box<dyn Storage> = match file {
            Some(file) => Box::new(file),
            None => Box::new(SpooledTempFile::new(MEMORY_BYTES)),
        };
        let plan = blocking(move || UndoPlan::open(storage, cluster, &subject)).await?;
        Ok(Plan(Arc::new(Mutex::new(plan))))
    }

    pub(super) async fn page(&self, number: usize) -> Result<Option<DiffPage>, Error> {
        self.with(move |plan| plan.page(number, now_ms())).await
    }

    /// Stores a page, unless a clone or a cancelled call has stored one with this number. Then it returns
    /// that one.
    pub(super) async fn store(&self, number: usize, page: DiffPage) -> Result<Option<DiffPage>, Error> {
        self.with(move |plan| match plan.page(number, now_ms())? {
            Some(stored) => Ok(Some(stored)),
            None => plan.push(&page, now_ms()).map(|()| None),
        })
        .await
    }

    pub(super) async fn sync(&self) -> Result<(), Error> {
        self.with(|plan| plan.storage().sync()).await
    }

    async fn with<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut UndoPlan<Box<dyn Storage>>) -> io::Result<T> + Send + 'static,
    ) -> Result<T, Error> {
        let plan = Arc::clone(&self.0);
        blocking(move || work(&mut plan.lock().unwrap_or_else(PoisonError::into_inner))).await
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, Error> {
    let done = tokio::task::spawn_blocking(work)
        .await
        .map_err(|_| Error::Closed)?;
    done.map_err(|error| match error.kind() {
        ErrorKind::InvalidData | ErrorKind::UnexpectedEof => unusable(error),
        _ => {
            let message = format!(
                "cannot keep the plan of the undo in a file: {error}; free some space, or set TMPDIR to \
                 another directory"
            );
            Error::Rejected(Failure::new(ErrorCode::NoSpace, message))
        }
    })
}

/// The error for a file that is not the plan of this undo.
pub(super) fn unusable(reason: impl Display) -> Error {
    let message = format!("cannot use the plan: {reason}; give the plan of this undo, or a new file");
    Error::Rejected(Failure::new(ErrorCode::BadRequest, message))
}

/// The time of day, because a plan can outlive its process.
fn now_ms() -> u64 {
    let time = UNIX_EPOCH.elapsed().unwrap_or_default();
    time.as_millis().try_into().unwrap_or(u64::MAX)
}
