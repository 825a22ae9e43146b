//! The time that a signature takes at least on this machine.

use std::fs::File;
use std::io::{Read as _, Write as _};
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

/// The steps without which there is no signature. All times are in milliseconds.
pub(super) struct Limit {
    secret: SecretKey,
    /// A recorded signature is written before it is released, so it needs a second fdatasync.
    is_recorded: bool,
    /// The parts of a shared key need a second round trip.
    is_shared: bool,
    fdatasync: Vec<f64>,
    round_trip: Vec<f64>,
    sign_and_verify: Vec<f64>,
}

impl Limit {
    pub(super) fn new(curve: Curve, is_recorded: bool, is_shared: bool) -> Result<Self, Error> {
        Ok(Self {
            secret: SecretKey::generate(curve)?,
            is_recorded,
            is_shared,
            fdatasync: Vec::new(),
            round_trip: Vec::new(),
            sign_and_verify: Vec::new(),
        })
    }

    /// Returns the median of an fdatasync.
    pub(super) fn fdatasync(&self) -> f64 {
        percentile(&self.fdatasync, 50)
    }

    /// Returns the time of all steps together.
    pub(super) fn total(&self) -> f64 {
        let writes = if self.is_recorded { 2.0 } else { 1.0 };
        let trips = if self.is_shared { 2.0 } else { 1.0 };
        let [round_trip, sign_and_verify] =
            [&self.round_trip, &self.sign_and_verify].map(|times| percentile(times, 50));
        writes * self.fdatasync() + trips * round_trip + sign_and_verify
    }

    /// Measures all steps once more.
    pub(super) fn measure(&mut self, dir: &Path) -> Result<(), Error> {
        self.fdatasync.extend(fdatasync(dir)?);
        self.round_trip.extend(round_trips()?);
        for _ in 0..SAMPLES {
            let start = Instant::now();
            let signature = self.secret.sign(&BYTES);
            self.secret.public_key().verify(&BYTES, &signature)?;
            self.sign_and_verify.push(milliseconds(start));
        }
        Ok(())
    }
}

/// Measures an fdatasync after a small append. Three threads write, as three nodes do.
fn fdatasync(dir: &Path) -> Result<Vec<f64>, Error> {
    let write = |writer: usize| {
        let mut file = File::create(dir.join(format!("append{writer}")))?;
        let mut times = Vec::new();
        for _ in 0..SAMPLES {
            let start = Instant::now();
            file.write_all(&BYTES)?;
            file.sync_data()?;
            times.push(milliseconds(start));
        }
        std::io::Result::Ok(times)
    };
    let written = thread::scope(|scope| {
        let writers = [0, 1, 2].map(|writer| scope.spawn(move || write(writer)));
        writers.map(|writer| writer.join().unwrap_or_else(|_| Ok(Vec::new())))
    });
    let written: Vec<_> = written.into_iter().collect::<Result<_, _>>()?;
    Ok(written.concat())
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
    let (mut bytes, mut times) = (BYTES, Vec::new());
    for _ in 0..SAMPLES {
        let start = Instant::now();
        client.write_all(&bytes)?;
        client.read_exact(&mut bytes)?;
        times.push(milliseconds(start));
    }
    drop(client);
    echo.join().ok();
    Ok(times)
}

pub(super) fn milliseconds(since: Instant) -> f64 {
    since.elapsed().as_secs_f64() * 1_000.0
}
