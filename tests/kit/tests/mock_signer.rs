//! Tests the standalone mock signer. This file also makes `cargo test` build that binary, which the
//! end-to-end tests run.

use std::io::{BufRead as _, BufReader};
use std::net::TcpStream;
use std::process::{Command, Stdio};

#[test]
fn the_mock_signer_listens_at_the_address_that_it_prints() {
    let mut signer = Command::new(env!("CARGO_BIN_EXE_stand-in-signer"))
        .args(["octez-signer", "tcp://127.0.0.1:0", "/dev/null"])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();

    let mut address = String::new();
    BufReader::new(signer.stdout.take().unwrap())
        .read_line(&mut address)
        .unwrap();
    let connection = TcpStream::connect(address.trim().trim_start_matches("tcp://"));

    signer.kill().unwrap();
    signer.wait().unwrap();
    assert!(connection.is_ok(), "{address}: {connection:?}");
}
