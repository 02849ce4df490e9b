//! The body of a request to the admin API. It can be sent again, and it reads a file only while it is sent.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};

/// The most bytes of a file that are read at once.
const PIECE_LEN_MAX: u64 = 256 << 10;

/// A file, and then some bytes.
#[derive(Clone)]
pub(crate) struct Content {
    file: Option<Arc<File>>,
    /// The part of the file that has not been sent.
    unsent: Range<u64>,
    end: Bytes,
}

impl Content {
    /// The first `len` bytes of `file`, followed by `end`.
    pub(crate) fn of_file(file: File, len: u64, end: Bytes) -> Self {
        Self {
            file: Some(Arc::new(file)),
            unsent: 0..len,
            end,
        }
    }

    pub(crate) fn len(&self) -> u64 {
        self.unsent.end - self.unsent.start + self.end.len() as u64
    }

    fn next_piece(&mut self) -> io::Result<Bytes> {
        let Some(file) = self.file.as_ref().filter(|_| !self.unsent.is_empty()) else {
            return Ok(std::mem::take(&mut self.end));
        };

        let len = PIECE_LEN_MAX.min(self.unsent.end - self.unsent.start);
        let mut piece = vec![0; len as usize];
        file.read_exact_at(&mut piece, self.unsent.start)?;
        self.unsent.start += len;
        Ok(piece.into())
    }
}

impl From<Bytes> for Content {
    fn from(end: Bytes) -> Self {
        Self {
            file: None,
            unsent: 0..0,
            end,
        }
    }
}

impl Body for Content {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        Poll::Ready((!self.is_end_stream()).then(|| self.next_piece().map(Frame::data)))
    }

    fn is_end_stream(&self) -> bool {
        self.len() == 0
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.len())
    }
}
