//! Reads through io_uring, with one ring for each thread (ADR 0094).
//!
//! A task of the thread submits all reads that were queued since its last turn in one system call. The ring's descriptor
//! is in the thread's epoll set, so a completion wakes the thread as a socket does.

use crate::{descriptor::Descriptor, limits};
use io_uring::{IoUring, opcode, types::Fd};
use rustix::{
    fd::{AsFd, AsRawFd, RawFd},
    io::Errno,
};
use std::{
    cell::RefCell,
    io,
    rc::{Rc, Weak},
    sync::{Arc, LazyLock},
};
use tokio::{
    io::{Interest, unix::AsyncFd},
    sync::{Notify, oneshot},
};

/// The bytes that were read, which may be fewer than were wanted.
pub type Completion = oneshot::Receiver<Result<Vec<u8>, Errno>>;

static IS_ALLOWED: LazyLock<bool> = LazyLock::new(|| new_ring().and_then(|ring| ring.submit()).is_ok());

thread_local! {
    /// The ring belongs to its task, so it ends with the thread's runtime.
    static RING: RefCell<Weak<Ring>> = const { RefCell::new(Weak::new()) };
}

struct Ring {
    /// This field comes first, because the descriptor must leave the epoll set before it is closed.
    completions: AsyncFd<RawFd>,
    queued: Notify,
    reads: RefCell<Reads>,
}

/// Invariant: an entry's `user_data` is the index of its slot, which is filled until the entry's completion is taken.
struct Reads {
    ring: IoUring,
    slots: Vec<Option<Read>>,
    free: Vec<usize>,
}

/// All that the kernel may use until the read completes, even if nobody waits for it any more.
struct Read {
    _file: Arc<Descriptor>,
    buffer: Vec<u8>,
    answer: oneshot::Sender<Result<Vec<u8>, Errno>>,
}

/// Whether this process may use io_uring. That needs Linux 5.19, and Docker's default profile forbids it.
pub fn has_io_uring() -> bool {
    *IS_ALLOWED
}

/// Without the flag, each completion would interrupt the running thread.
fn new_ring() -> io::Result<IoUring> {
    IoUring::builder().setup_coop_taskrun().build(limits::URING_READS_MAX)
}

/// Queues a read. None if the thread has no ring, or that is full. The thread must run a `LocalSet` with tokio's I/O.
pub fn read(file: &Arc<Descriptor>, offset: u64, bytes: usize) -> Option<Completion> {
    has_io_uring().then_some(())?;
    let ring = RING.with_borrow(Weak::upgrade).or_else(|| start().ok())?;
    let completion = ring.reads.borrow_mut().push(file, offset, bytes)?;
    ring.queued.notify_one();
    Some(completion)
}

#[allow(unsafe_code, reason = "tokio cannot tell who owns the descriptor")]
fn start() -> io::Result<Rc<Ring>> {
    let (ring, count) = (new_ring()?, limits::URING_READS_MAX as usize);
    // SAFETY: `Ring` owns the descriptor, and drops this registration first.
    let completions = unsafe { AsyncFd::register_with_interest(ring.as_raw_fd(), Interest::READABLE) }?;
    let reads = Reads { ring, slots: (0..count).map(|_| None).collect(), free: (0..count).collect() };
    let ring = Rc::new(Ring { completions, queued: Notify::new(), reads: RefCell::new(reads) });
    RING.set(Rc::downgrade(&ring));
    tokio::task::spawn_local(drive(ring.clone()));
    Ok(ring)
}

async fn drive(ring: Rc<Ring>) {
    loop {
        tokio::select! {
            biased;
            ready = ring.completions.readable() => match ready {
                Ok(mut ready) => ready.clear_ready(),
                // The runtime is ending.
                Err(_) => return,
            },
            () = ring.queued.notified() => {}
        }
        while !ring.turn() {
            tokio::time::sleep(limits::URING_RETRY).await;
        }
    }
}

impl Ring {
    /// Submits what is queued, and answers what is complete. False if the kernel has left entries in the queue.
    fn turn(&self) -> bool {
        let Reads { ring, slots, free } = &mut *self.reads.borrow_mut();
        if !ring.submission().is_empty() {
            // After an error the entries are still in the queue.
            drop(ring.submit());
        }
        for completion in ring.completion() {
            let index = usize::try_from(completion.user_data()).unwrap_or(usize::MAX);
            let Some(Read { mut buffer, answer, .. }) = slots[index].take() else {
                unreachable!("a read completes once")
            };
            free.push(index);
            let read = usize::try_from(completion.result()).map_err(|_| Errno::from_raw_os_error(-completion.result()));
            buffer.truncate(read.unwrap_or(0));
            drop(answer.send(read.map(|_| buffer)));
        }
        ring.submission().is_empty()
    }
}

impl Reads {
    #[allow(unsafe_code, reason = "the kernel writes into the buffer after the call has returned")]
    fn push(&mut self, file: &Arc<Descriptor>, offset: u64, bytes: usize) -> Option<Completion> {
        let (index, length, mut buffer) = (*self.free.last()?, u32::try_from(bytes).ok()?, vec![0; bytes]);
        let entry = opcode::Read::new(Fd(file.as_fd().as_raw_fd()), buffer.as_mut_ptr(), length).offset(offset);
        // SAFETY: the slot keeps the buffer and the file until the completion is taken, and `drop` leaks a slot without one.
        unsafe { self.ring.submission().push(&entry.build().user_data(index as u64)) }.ok()?;
        let (answer, completion) = oneshot::channel();
        self.slots[index] = Some(Read { _file: file.clone(), buffer, answer });
        self.free.pop();
        Some(completion)
    }
}

impl Drop for Reads {
    /// A wait for the open reads would let a dead disk keep the node from stopping.
    fn drop(&mut self) {
        self.slots.drain(..).flatten().for_each(|read| std::mem::forget(read.buffer));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Disk, OsDisk};

    #[test]
    fn reads_get_their_own_bytes_beside_dropped_ones_and_a_full_ring_takes_no_more() {
        let home = tempfile::tempdir().unwrap();
        let (disk, bytes) =
            (OsDisk::open(home.path()).unwrap(), Vec::from_iter((0..300_000_u32).flat_map(u32::to_le_bytes)));
        let written = disk.create("file").unwrap();
        written.write_at(&bytes, 0).and_then(|()| written.sync_data()).unwrap();
        // This open empties the page cache, so that the reads wait for the device.
        drop(disk.open("file", crate::Access::ReadUncached).unwrap());
        let (file, most) = (disk.open_pooled("file").unwrap(), limits::URING_READS_MAX as usize);
        let read = |at: usize| file.read_later(at as u64, 5_000);
        if !has_io_uring() {
            return assert!(read(0).is_none());
        }
        // The second runtime shows that a ring ends with the first, in which a read is still open.
        for _ in 0..2 {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            tokio::task::LocalSet::new().block_on(&runtime, async {
                let all = Vec::from_iter((0..most).map(|number| (number * 4_099, read(number * 4_099).unwrap())));
                assert!(read(0).is_none());
                for (at, later) in all.into_iter().step_by(2).rev() {
                    assert_eq!(later.await.unwrap().unwrap(), bytes[at..at + 5_000]);
                }
                assert_eq!(read(bytes.len() - 10).unwrap().await, Ok(None));
                drop(read(7));
            });
        }
    }
}
