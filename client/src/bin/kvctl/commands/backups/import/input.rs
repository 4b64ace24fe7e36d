//! The objects of an input in portions, with the look ahead that the detection of its source needs.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Lines, Seek, Write};

use serde_json::Value;
use tokio::sync::mpsc::Receiver;

use super::objects::Object;
use super::writer::{BATCH_BYTES, BATCH_KEYS};

/// Number of objects that the parser reads ahead.
pub(super) const READ_AHEAD: usize = 32;

/// Receiver of the objects from the parser.
pub(super) struct Input {
    receiver: Receiver<Object>,
    /// Objects that were received ahead, in a temporary file.
    stored: Option<Lines<BufReader<File>>>,
}

impl Input {
    pub(super) fn new(receiver: Receiver<Object>) -> Input {
        Input {
            receiver,
            stored: None,
        }
    }

    /// Receives about one batch of objects, from which the format is detected.
    pub(super) async fn sample(&mut self) -> Vec<Object> {
        let (mut sample, mut bytes) = (Vec::new(), 0);
        while sample.len() < BATCH_KEYS
            && bytes < BATCH_BYTES
            && let Some(object) = self.receiver.recv().await
        {
            let texts = object.fields.values().filter_map(Value::as_str);
            bytes += texts.map(str::len).sum::<usize>();
            sample.push(object);
        }
        sample
    }

    /// Looks ahead to the end of the present listing; `None` if it has none. No object is consumed.
    pub(super) async fn peek_listing(&mut self) -> io::Result<Option<Object>> {
        let (mut file, mut listing) = (None, None);
        while listing.is_none()
            && let Some(object) = self.receiver.recv().await
        {
            let file = match &mut file {
                Some(file) => file,
                None => file.insert(BufWriter::new(tempfile::tempfile()?)),
            };
            serde_json::to_writer(&mut *file, &object)?;
            file.write_all(b"\n")?;
            listing = Some(object).filter(Object::is_listing);
        }
        if let Some(file) = file {
            let mut file = file.into_inner()?;
            file.rewind()?;
            self.stored = Some(BufReader::new(file).lines());
        }
        Ok(listing)
    }

    /// Appends the next objects, or none at the end of the input.
    pub(super) async fn receive(&mut self, objects: &mut Vec<Object>) -> io::Result<()> {
        match self.stored.as_mut().and_then(Iterator::next) {
            Some(line) => objects.push(serde_json::from_str(&line?)?),
            None => {
                self.stored = None;
                self.receiver.recv_many(objects, READ_AHEAD).await;
            }
        }
        Ok(())
    }
}
