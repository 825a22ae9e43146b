//! Makes a software TPM behave like a real chip, which blocks all commands while it creates a key.

use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::symlink;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread;
use std::time::Duration;

use hsm::parent::{Ceremony, Module};
use hsm::{HsmErrorKind, KeyName};
use test_kit::wait_for;
use tezos::Curve;

use crate::pins::TestPins;
use crate::waiting::{WAIT_TIMEOUT, key, sign_and_verify, wait_until_ready, wait_until_signing};
use crate::{device, trial};

/// `TPM_CC_Create` and `TPM_CC_CreateLoaded`.
const CREATE: [[u8; 4]; 2] = [[0, 0, 1, 0x53], [0, 0, 1, 0x91]];

/// Long enough for a node to time out on a signature and start a new module process.
const KEY_CREATION_TIME: Duration = Duration::from_millis(1500);

/// A relay between the resource manager and the software TPM.
#[derive(Clone, Default)]
pub(crate) struct SlowTpm {
    slow: Arc<AtomicBool>,
    busy: Arc<AtomicBool>,
}

impl SlowTpm {
    /// Relays commands from the socket `chip` to the socket `tpm`, one per connection.
    pub(crate) fn serve(&self, dir: &Path) {
        symlink("tpm.ctrl", dir.join("chip.ctrl")).unwrap();
        let listener = UnixListener::bind(dir.join("chip")).unwrap();
        let chip = self.clone();
        let tpm = dir.join("tpm");

        thread::spawn(move || {
            for manager in listener.incoming() {
                chip.relay(&manager.unwrap(), &tpm).ok();
            }
        });
    }

    fn relay(&self, mut manager: &UnixStream, tpm: &Path) -> io::Result<()> {
        let command = read(manager)?;
        if self.slow.load(SeqCst) && CREATE.iter().any(|code| command[6..10] == *code) {
            self.busy.store(true, SeqCst);
            thread::sleep(KEY_CREATION_TIME);
            self.busy.store(false, SeqCst);
        }

        let mut tpm = UnixStream::connect(tpm)?;
        tpm.write_all(&command)?;
        manager.write_all(&read(&tpm)?)
    }
}

/// Reads a command or a response: a tag of two bytes, the whole length, and the rest.
fn read(mut from: &UnixStream) -> io::Result<Vec<u8>> {
    from.set_read_timeout(Some(WAIT_TIMEOUT))?;
    let mut bytes = vec![0; 6];
    from.read_exact(&mut bytes)?;
    let length = u32::from_be_bytes(bytes[2..].try_into().unwrap());
    bytes.resize(length.try_into().unwrap(), 0);
    from.read_exact(&mut bytes[6..])?;
    Ok(bytes)
}

#[tokio::test]
#[ignore = "in test-rest; needs a software TPM"]
async fn a_slow_tpm_creates_keys_while_a_node_is_signing_r28() {
    let chip = SlowTpm::default();
    let device = device::tpm(&chip).await;
    let name = KeyName::default();
    let mut first = trial::open(&device).await;
    first.generate(Curve::P256, &name, false).await.unwrap();

    let pins = Arc::new(TestPins::new(device.pin.as_bytes()));
    let mut config = device.config();
    config.timeouts.sign = Duration::from_millis(600);
    let node = Module::start(config, Arc::<TestPins>::clone(&pins));
    wait_until_ready(&node).await;
    let key = key(&node, Curve::P256);

    let mut token = Ceremony::open(device.config(), pins).await.unwrap();
    chip.slow.store(true, SeqCst);
    let baker = async || {
        wait_for("a busy TPM", WAIT_TIMEOUT, async || chip.busy.load(SeqCst))
            .await
            .unwrap();
        let late = sign_and_verify(&node, key).await.unwrap_err();
        assert_eq!(late.kind, HsmErrorKind::TimedOut, "{late}");
    };

    let (sealing, ()) = tokio::join!(token.make_sealing_key("seal"), baker());
    sealing.unwrap();
    wait_until_signing(&node, key).await;
    let sealed = token.seal("seal", "tz4", b"secret").await.unwrap();
    assert_eq!(sealed.len() * 8, 3072, "the key is weaker than it could be");

    let (generated, ()) = tokio::join!(token.generate(Curve::P256, &name, false), baker());
    generated.unwrap();
    wait_until_signing(&node, key).await;
    assert_eq!(device.faults.calls("C_GenerateKeyPair"), 3, "no second try");
}
