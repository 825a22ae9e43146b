//! Uses a module like a signer, and prints the result of each step: `shim-probe MODULE STEP...`.
//!
//! Each test of the shim starts this program, because a module is initialized only once in a
//! process, and a crash ends the process.
#![expect(clippy::print_stdout, reason = "tests read the output")]

use std::{env, error::Error, process::ExitCode};

use cryptoki::{
    context::{CInitializeArgs, CInitializeFlags, Pkcs11},
    error::Error as ModuleError,
    mechanism::Mechanism,
    object::{Attribute, ObjectHandle},
    session::{Session, UserType},
    slot::Slot,
    types::AuthPin,
};

/// The curve P-256, by its object identifier in DER.
const P256: [u8; 10] = [6, 8, 0x2a, 0x86, 0x48, 0xce, 0x3d, 3, 1, 7];

/// The data to sign. `CKM_ECDSA` doesn't hash its input, so this must be the size of a digest.
const DIGEST: [u8; 32] = [7; 32];

/// The state that the steps build up. The field order ensures that the session is dropped before
/// its module.
#[derive(Default)]
struct Probe {
    signature: Vec<u8>,
    keys: Option<(ObjectHandle, ObjectHandle)>,
    session: Option<Session>,
    slot: Option<Slot>,
    module: Option<Pkcs11>,
}

fn main() -> ExitCode {
    let mut arguments = env::args().skip(1);
    let Some(path) = arguments.next() else {
        println!("usage: shim-probe MODULE STEP...");
        return ExitCode::FAILURE;
    };

    let mut probe = Probe::default();
    for step in arguments {
        let result = probe
            .step(&path, &step)
            .unwrap_or_else(|error| describe(&*error));
        println!("{step}: {result}");
    }
    ExitCode::SUCCESS
}

/// Returns the name of the code that the module returned, or the text of another error.
fn describe(error: &(dyn Error + 'static)) -> String {
    match error.downcast_ref() {
        Some(ModuleError::Pkcs11(code, _)) => format!("{code:?}"),
        _ => format!("{error:?}"),
    }
}

impl Probe {
    /// Runs a step, and returns its result.
    fn step(&mut self, path: &str, step: &str) -> Result<String, Box<dyn Error>> {
        if step == "initialize" {
            let module = Pkcs11::new(path)?;
            module.initialize(CInitializeArgs::new(CInitializeFlags::OS_LOCKING_OK))?;
            self.slot = module.get_slots_with_initialized_token()?.first().copied();
            self.module = Some(module);
            return Ok("ok".to_owned());
        }

        let module = self.module.as_ref().ok_or("no module")?;
        let slot = self.slot.ok_or("no slot")?;
        let session = || self.session.as_ref().ok_or("no session");
        let keys = || self.keys.ok_or("no keys");

        match step {
            "slots" => {
                let slots = module.get_slots_with_initialized_token()?;
                return Ok(slots.len().to_string());
            }
            "flags" => {
                let token = module.get_token_info(slot)?;
                return Ok(format!(
                    "final try {}, login required {}",
                    token.user_pin_final_try(),
                    token.login_required()
                ));
            }
            "open" => self.session = Some(module.open_rw_session(slot)?),
            "login" => session()?.login(UserType::User, Some(&AuthPin::new("1234".into())))?,
            "mistype" => session()?.login(UserType::User, Some(&AuthPin::new("4321".into())))?,
            "generate" => {
                let public = [
                    Attribute::Token(false),
                    Attribute::Verify(true),
                    Attribute::EcParams(P256.to_vec()),
                ];
                let private = [Attribute::Token(false), Attribute::Sign(true)];
                let mechanism = Mechanism::EccKeyPairGen;
                self.keys = Some(session()?.generate_key_pair(&mechanism, &public, &private)?);
            }
            "sign" => {
                let (_, private) = keys()?;
                self.signature = session()?.sign(&Mechanism::Ecdsa, private, &DIGEST)?;
            }
            "verify" => {
                let (public, _) = keys()?;
                session()?.verify(&Mechanism::Ecdsa, public, &DIGEST, &self.signature)?;
            }
            _ => return Err("no such step".into()),
        }
        Ok("ok".to_owned())
    }
}
