//! The lower bound for any replicated signer on this machine: one round trip, one fdatasync and one
//! signature. Everything else, such as verification or a second commit, counts as our overhead.

use std::fs::File;
use std::hint::black_box;
use std::io::{Read as _, Seek as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::thread;
use std::time::Instant;

use tezos::{Curve, SecretKey};

use super::{Error, percentile};

/// How often each step is measured in one round.
const SAMPLES: usize = 100;

/// The size of a write and of a message: about one log entry.
const BYTES: [u8; 256] = [0x51; 256];

/// Timings of the unavoidable steps, in milliseconds.
pub(super) struct LowerBound {
    secret: SecretKey,
    fdatasync: Vec<f64>,
    round_trip: Vec<f64>,
    sign: Vec<f64>,
}

impl LowerBound {
    pub(super) fn new(curve: Curve) -> Result<Self, Error> {
        Ok(Self {
            secret: SecretKey::generate(curve)?,
            fdatasync: Vec::new(),
            round_trip: Vec::new(),
            sign: Vec::new(),
        })
    }

    /// Returns the median fdatasync time.
    pub(super) fn fdatasync(&self) -> f64 {
        percentile(&self.fdatasync, 50)
    }

    /// Returns the sum of the steps' medians.
    pub(super) fn total(&self) -> f64 {
        percentile(&self.round_trip, 50) + self.fdatasync() + percentile(&self.sign, 50)
    }

    /// Returns the time for a level in which each vote's signatures share one commit and all cores,
    /// or `cpu_percent` of one core.
    pub(super) fn burst(&self, delegates: u16, cpu_percent: Option<u32>) -> Result<f64, Error> {
        let mut cores = f64::from(u16::try_from(thread::available_parallelism()?.get())?);
        if let Some(percent) = cpu_percent {
            cores = cores.min(f64::from(percent) / 100.0);
        }

        let further_turns = (f64::from(delegates) / cores - 1.0).max(0.0);
        let one_vote = percentile(&self.sign, 50).mul_add(further_turns, self.total());
        Ok(3.0 * one_vote)
    }

    /// Measures all steps once more.
    pub(super) fn measure(&mut self, dir: &Path) -> Result<(), Error> {
        self.fdatasync.extend(fdatasync(dir)?);
        self.round_trip.extend(round_trips()?);
        for _ in 0..SAMPLES {
            let start = Instant::now();
            black_box(self.secret.sign(black_box(&BYTES)));
            self.sign.push(elapsed_ms(start));
        }
        Ok(())
    }
}

/// Measures a small write and its fdatasync. The file's blocks are written in advance, because
/// growing a file also commits the file system's journal, which a signer can avoid.
fn fdatasync(dir: &Path) -> Result<Vec<f64>, Error> {
    let mut file = File::create(dir.join("fdatasync"))?;
    file.write_all(&BYTES.repeat(SAMPLES))?;
    file.sync_all()?;
    file.rewind()?;

    let mut times = Vec::new();
    for _ in 0..SAMPLES {
        let start = Instant::now();
        file.write_all(&BYTES)?;
        file.sync_data()?;
        times.push(elapsed_ms(start));
    }
    Ok(times)
}

/// Measures a round trip between two threads through a TCP connection.
fn round_trips() -> Result<Vec<f64>, Error> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let mut client = TcpStream::connect(listener.local_addr()?)?;
    let (mut server, _) = listener.accept()?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;

    let echo = thread::spawn(move || {
        let mut bytes = BYTES;
        while server.read_exact(&mut bytes).is_ok() && server.write_all(&bytes).is_ok() {}
    });

    let mut bytes = BYTES;
    let mut times = Vec::new();
    for _ in 0..SAMPLES {
        let start = Instant::now();
        client.write_all(&bytes)?;
        client.read_exact(&mut bytes)?;
        times.push(elapsed_ms(start));
    }

    drop(client);
    echo.join().ok();
    Ok(times)
}

pub(super) fn elapsed_ms(since: Instant) -> f64 {
    since.elapsed().as_secs_f64() * 1_000.0
}
