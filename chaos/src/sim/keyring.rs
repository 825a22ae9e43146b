//! Presents a machine's simulated signers to its node as a production [`Keyring`].

mod device_wire;
mod token;

use std::sync::Arc;

use node::keys::Keyring;
use node::keys::share::Share;
use node::tasks::Tasks;
use tezos::Curve;

use self::device_wire::DeviceWire;
use self::token::Token;
use super::environment::Environment;
use super::fault_point::SimProcess;
use super::key_plan::KeyPlan;
use super::keys::pair;
use super::network::Machine;
use super::shares;
use super::signer::Signers;
use super::theme::Theme;

/// Builds the keyring for a process that has just started.
pub(super) fn open(
    environment: &Arc<Environment>,
    signers: &Arc<Signers>,
    process: &Arc<SimProcess>,
) -> Keyring {
    let plan = &environment.plan;
    if plan.features.devices() > 0 {
        return open_device(environment, signers, process);
    }

    let mut shares = Vec::new();
    let mut bakers = shares::authorized_keys();
    for key in plan.keys.iter().filter(|key| key.is_threshold) {
        shares.extend(own_share(signers, key, plan.theme));
        for baker in key.authorized_keys() {
            if !bakers.contains(&baker) {
                bakers.push(baker);
            }
        }
    }

    let tokens = signers
        .key_pairs()
        .into_iter()
        .map(|pair| Token::keystore(signers, process, pair));
    Keyring::from_keystores(tokens)
        .with_shares(shares)
        .with_default_authorized_keys(bakers)
}

/// Builds the keyring of a node whose HSM token is closed. It contains an unrelated key, because a
/// node without any keys would look like a voting-only node.
pub(super) fn with_closed_token(signers: &Arc<Signers>, process: &Arc<SimProcess>) -> Keyring {
    Keyring::from_keystores(
        pair(Curve::P256, 2).map(|pair| Token::keystore(signers, process, pair)),
    )
}

fn open_device(
    environment: &Arc<Environment>,
    signers: &Arc<Signers>,
    process: &Arc<SimProcess>,
) -> Keyring {
    if signers.is_voting_only() {
        return Keyring::default();
    }

    let pairs = signers.key_pairs();
    let keys: Vec<_> = pairs.iter().map(|pair| pair.public().hash()).collect();
    let wire = DeviceWire {
        environment: Arc::downgrade(environment),
        signers: Arc::clone(signers),
        process: Arc::clone(process),
        pairs,
        busy: tokio::sync::Mutex::default(),
    };
    // A simulated node has no status to report a panic in, and the panic hook already prints it.
    let tasks = Tasks::new(|_name| {});
    Keyring::from_device(Box::new(wire), keys, tasks)
}

fn own_share(signers: &Signers, key: &KeyPlan, theme: Theme) -> Option<Arc<Share>> {
    if let Some(share) = signers.imported_share(key.set) {
        return Some(share);
    }

    let Machine(number) = signers.machine;
    let holder = if theme == Theme::Rivals {
        // Each competing cluster has three consecutive machines, with the node IDs 1 to 3.
        (number.saturating_sub(1) % 3).saturating_add(1)
    } else {
        number
    };
    shares::split_of(key.hash()?)?.shares.get(&holder).cloned()
}
