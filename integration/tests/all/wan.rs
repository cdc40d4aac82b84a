//! A line between two data centres: a proxy before each node's peer port, which delays, limits, counts and cuts the bytes
//! that cross. Tests cannot leave that to the kernel, which may lack a queueing discipline that delays.

use std::{
    io::{self, Read, Write},
    net::{Shutdown, TcpListener, TcpStream},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
        mpsc,
    },
    thread::{sleep, spawn},
    time::{Duration, Instant},
};

/// Half of a round trip.
const DELAY: Duration = Duration::from_millis(25);
/// Time that a byte takes at 10 Mbit/s.
const BYTE: Duration = Duration::from_nanos(800);

/// A node behind the proxy.
#[derive(Clone)]
pub struct Site {
    /// Index of its data centre: 0 or 1.
    pub side: usize,
    /// Host and port where it listens, and those of its proxy, which it advertises.
    pub listens: String,
    pub advertises: String,
}

/// The proxies, which end when this is dropped.
pub struct Wan(Arc<Line>);

struct Line {
    sites: Vec<Site>,
    is_cut: AtomicBool,
    is_over: AtomicBool,
    /// By the side that sends: when the line has carried all earlier bytes, and their number.
    free_at: [Mutex<Instant>; 2],
    bytes: [AtomicU64; 2],
}

impl Wan {
    pub fn new(sites: Vec<Site>) -> Wan {
        let (is_cut, is_over) = (AtomicBool::new(false), AtomicBool::new(false));
        let free_at = [(); 2].map(|()| Mutex::new(Instant::now()));
        let line = Arc::new(Line { sites, is_cut, is_over, free_at, bytes: Default::default() });
        for site in line.sites.clone() {
            let (listener, line) = (TcpListener::bind(&site.advertises).unwrap(), Arc::clone(&line));
            spawn(move || {
                for caller in listener.incoming().flatten().take_while(|_| !line.is_over.load(Relaxed)) {
                    let (line, site) = (Arc::clone(&line), site.clone());
                    // An error closes the connection, as it would without a proxy.
                    spawn(move || line.connect(caller, &site).ok());
                }
            });
        }
        Wan(line)
    }

    /// While the line is cut no connection is made across it, and frames of open ones wait, as TCP lets them.
    pub fn cut(&self, is_cut: bool) {
        self.0.is_cut.store(is_cut, Relaxed);
    }

    /// All bytes that this side has sent across, with gossip and heartbeats.
    pub fn bytes_from(&self, side: usize) -> u64 {
        self.0.bytes[side].load(Relaxed)
    }
}

impl Drop for Wan {
    fn drop(&mut self) {
        self.0.is_over.store(true, Relaxed);
        self.cut(false);
        // A connection wakes each listener.
        self.0.sites.iter().for_each(|site| drop(TcpStream::connect(&site.advertises)));
    }
}

impl Line {
    fn connect(self: Arc<Self>, mut caller: TcpStream, called: &Site) -> io::Result<()> {
        // The first frame introduces the caller with its address.
        let hello = read_frame(&mut caller)?;
        let is_named = |site: &&Site| hello.windows(site.advertises.len()).any(|at| at == site.advertises.as_bytes());
        let side = self.sites.iter().find(is_named).ok_or(io::ErrorKind::InvalidData)?.side;
        let crosses = side != called.side;
        if crosses && self.is_cut.load(Relaxed) {
            return Ok(());
        }
        let mut node = TcpStream::connect(&called.listens)?;
        node.write_all(&hello)?;
        let (line, back, answers) = (Arc::clone(&self), caller.try_clone()?, node.try_clone()?);
        let far_side = crosses.then_some(called.side);
        spawn(move || line.carry(answers, back, far_side));
        self.carry(caller, node, crosses.then_some(side))
    }

    /// Copies bytes, which may be compressed, until either end closes.
    /// `crosses_from` is the sender's side, if the receiver is on the other one.
    fn carry(self: Arc<Self>, mut from: TcpStream, mut to: TcpStream, crosses_from: Option<usize>) -> io::Result<()> {
        to.set_nodelay(true)?;
        let ((sender, pieces), line) = (mpsc::sync_channel::<(Instant, Vec<u8>)>(4_096), Arc::clone(&self));
        spawn(move || {
            let wait_for_line = || {
                while crosses_from.is_some() && line.is_cut.load(Relaxed) {
                    sleep(DELAY);
                }
            };
            for (arrives, piece) in pieces {
                sleep(arrives.saturating_duration_since(Instant::now()));
                wait_for_line();
                if to.write_all(&piece).is_err() {
                    break;
                }
            }
            wait_for_line();
            to.shutdown(Shutdown::Both).ok();
        });
        let mut buffer = [0; 16 << 10];
        while let bytes @ 1.. = from.read(&mut buffer)? {
            let arrives = crosses_from.map_or_else(Instant::now, |side| self.send(side, bytes));
            sender.send((arrives, buffer[..bytes].to_vec())).map_err(|_| io::ErrorKind::BrokenPipe)?;
        }
        Ok(())
    }

    /// Puts bytes on the line, and returns when they arrive.
    fn send(&self, side: usize, bytes: usize) -> Instant {
        let bytes = u32::try_from(bytes).unwrap();
        self.bytes[side].fetch_add(bytes.into(), Relaxed);
        let mut free_at = self.free_at[side].lock().unwrap();
        *free_at = (*free_at).max(Instant::now()) + BYTE * bytes;
        *free_at + DELAY
    }
}

fn read_frame(from: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    from.read_exact(&mut length)?;
    let mut frame = length.to_vec();
    frame.resize(length.len() + u32::from_le_bytes(length) as usize, 0);
    from.read_exact(&mut frame[length.len()..])?;
    Ok(frame)
}
