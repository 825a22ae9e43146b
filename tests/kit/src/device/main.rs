//! Runs the mock signer as a standalone program, for tests that need it in a separate process.

use std::error::Error;
use std::io::{Write as _, stdout};
use std::path::PathBuf;
use std::time::Duration;
use std::{fs, thread};

use clap::{Parser, ValueEnum as _};
use test_kit::device::{Device, DeviceFault, Model};
use tezos::SecretKey;

/// Run a mock remote signer, and print its address
#[derive(Debug, Parser)]
struct Args {
    model: Model,
    /// `http://IP:PORT`, `tcp://IP:PORT` or `unix:PATH`
    address: String,
    /// File with one unencrypted secret key in each line
    keys: PathBuf,
    /// Time for one signature
    #[arg(long, default_value_t = 0)]
    delay_ms: u64,
    /// File that names the current fault, such as `unplugged`, `locked`, `refuses` or `hangs`
    #[arg(long)]
    trouble_file: Option<PathBuf>,
}

fn main() -> Result<(), Box<dyn Error>> {
    let args = Args::parse();
    let keys = fs::read_to_string(args.keys)?
        .lines()
        .map(SecretKey::parse)
        .collect::<Result<_, _>>()?;

    let device = Device::start(args.model, &args.address, keys);
    device.state().delay = Duration::from_millis(args.delay_ms);
    writeln!(stdout(), "{}", device.address)?;

    loop {
        let text = args
            .trouble_file
            .as_ref()
            .and_then(|file| fs::read_to_string(file).ok());
        device.state().fault = text.and_then(|text| DeviceFault::from_str(text.trim(), true).ok());
        thread::sleep(Duration::from_millis(50));
    }
}
