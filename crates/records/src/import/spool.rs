//! A pipe that can be read from its start again. Only the bytes that a reader has asked for are copied to a temporary file,
//! so a pipe whose first record is refused is not read to its end.

use std::{
    fs::File,
    io::{self, Read},
    os::unix::fs::FileExt,
    sync::{Arc, Mutex, PoisonError},
};

/// A reader at a position. Its clones share the pipe and the copy.
#[derive(Clone)]
pub struct Spool {
    shared: Arc<Mutex<Shared>>,
    at: u64,
}

struct Shared {
    /// None after its end.
    pipe: Option<Box<dyn Read + Send>>,
    copy: File,
    copied: u64,
}

impl Spool {
    pub fn new(pipe: Box<dyn Read + Send>) -> io::Result<Spool> {
        Ok(Spool {
            shared: Arc::new(Mutex::new(Shared { pipe: Some(pipe), copy: tempfile::tempfile()?, copied: 0 })),
            at: 0,
        })
    }
}

impl Read for Spool {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let Shared { pipe, copy, copied } = &mut *self.shared.lock().unwrap_or_else(PoisonError::into_inner);
        let read = match pipe.as_mut().filter(|_| self.at == *copied) {
            Some(open) => {
                let read = open.read(out)?;
                copy.write_all_at(&out[..read], *copied)?;
                *copied += read as u64;
                pipe.take_if(|_| read == 0 && !out.is_empty());
                read
            }
            None => copy.read_at(out, self.at)?,
        };
        self.at += read as u64;
        Ok(read)
    }
}
