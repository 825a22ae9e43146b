//! Splits tz4 keys into one share per node, and stores the full key for later splits.
//!
//! This runs on an offline computer. Splits are numbered so that nodes can reject retired shares.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{self, Path, PathBuf};

use node::exit::{Exit, ExitError};
use node::input::{self, CONFIG_BYTES_MAX};
use node::keys::password::Password;
use node::keys::share::ShareReport;
use node::keys::share_file::{ShareFile, ShareSecret};
use node::peers::invitation::InvitationCode;
use raft_store::disk::{self, FileError};
use rules::NodeId;
use serde::Serialize;
use tezos::possession::RegistrationProof;
use tezos::{
    ChainId, Curve, PublicKey, PublicKeyHash, SecretKey, Sharing, SharingError, Signature,
    SplitNumber,
};

use super::chosen_password::{self, Purpose};
use super::full_key::FullKeyFile;
use super::passwords::Passwords;
use super::secret_input::SecretInput;
use super::shares::FULL_KEY_FILE;
use crate::Result;
use crate::operations::offline_copy;
use crate::ui::{Progress, output};

/// Which key to split, for which nodes, and where to write the files.
pub(crate) struct Split {
    pub(crate) nodes: Vec<NodeId>,
    pub(crate) threshold: Option<usize>,
    pub(crate) out: PathBuf,
    /// A new file for the full key.
    pub(crate) full_key_file: Option<PathBuf>,
    /// Whether to generate a companion key too.
    pub(crate) companion: bool,
    /// The file with an existing key to split. Without one, a new key is generated.
    pub(crate) key_file: Option<PathBuf>,
    /// The key's alias, if `key_file` is an Octez wallet.
    pub(crate) name: Option<String>,
    pub(crate) password_file: Option<PathBuf>,
    /// The lowest number that this split can have.
    pub(crate) number: Option<u32>,
    pub(crate) role: Option<String>,
    /// The baker that will register the keys, on `chain`.
    pub(crate) baker: Option<PublicKeyHash>,
    pub(crate) chain: ChainId,
}

/// Where the full key is stored, and what that implies for this split.
struct Storage {
    /// The file that this command created, if any.
    new_file: Option<PathBuf>,
    generated_password: Option<String>,
    /// A key in Octez's format has no split counter, so only `--number` can number its splits.
    number: Option<u64>,
    /// Whether all shares go directly into `--out` instead of one directory per node.
    is_flat: bool,
}

/// The result of a split, as `--json` prints it.
#[derive(Serialize)]
pub(crate) struct SplitReport {
    #[serde(flatten)]
    pub(crate) key: SplitKey,
    pub(crate) companion: Option<SplitKey>,
    pub(crate) threshold: usize,
    /// Set only if this command created the file.
    pub(crate) whole_key_file: Option<PathBuf>,
    pub(crate) whole_key_password: Option<String>,
    pub(crate) experimental: bool,
    #[serde(skip)]
    pub(crate) is_flat: bool,
}

#[derive(Serialize)]
pub(crate) struct SplitKey {
    pub(crate) public_key_hash: PublicKeyHash,
    pub(crate) public_key: PublicKey,
    pub(crate) proof_of_possession: Signature,
    /// Set only if the baker is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) registration_proof: Option<Signature>,
    pub(crate) shares: Vec<WrittenShare>,
    #[serde(skip)]
    pub(crate) signers: ShareReport,
}

/// Each node has its own password, so it can't decrypt the other nodes' shares even if they all
/// travel on one medium.
#[derive(Serialize)]
pub(crate) struct WrittenShare {
    pub(crate) node: NodeId,
    pub(crate) file: PathBuf,
    pub(crate) password: String,
}

impl Split {
    pub(crate) fn run(&self) -> Result<SplitReport> {
        self.check_nodes()?;
        check_empty(&self.out)?;
        self.check_full_key_file()?;

        let passwords = Passwords::from_file(self.password_file.clone())?;
        let input = SecretInput::open(self.key_file.clone(), self.name.clone(), passwords)?;
        let (keys, source) = self.read_or_generate_keys(&input)?;

        // Store the full key first: without it the shares could never be replaced, and a split
        // number must never be reused.
        let storage = self.store_full_key(&keys, source, &input)?;

        let _progress = Progress::start("Writing and verifying the shares");
        let passwords = self
            .nodes
            .iter()
            .map(|node| Ok((*node, generate_password()?)))
            .collect::<Result<_>>()?;
        let written: Result<Vec<_>> = keys
            .iter()
            .map(|key| self.write_shares(key, &storage, &passwords))
            .collect();

        // After a failure, a generated password is never shown, and the new file would only block a
        // retry.
        if written.is_err()
            && let Some(file) = &storage.new_file
        {
            disk::remove(file).ok();
        }

        let mut written = written?.into_iter();
        Ok(SplitReport {
            key: written
                .next()
                .ok_or_else(|| sharing_error(SharingError::Curve))?,
            companion: written.next(),
            threshold: self.threshold(),
            whole_key_file: storage.new_file,
            whole_key_password: storage.generated_password,
            experimental: true,
            is_flat: storage.is_flat,
        })
    }

    /// Creates `--out`, then writes the full key to a new file or counts this split in `source`.
    ///
    /// There are four cases, in this order:
    ///
    /// 1. A new key without `--whole-key` is stored next to the shares.
    /// 2. With `--whole-key`, a new or existing key goes into that file.
    /// 3. A key from a full key file (`source`) stays there, and only its counter changes.
    /// 4. A key in Octez's format is left alone, because that format has no counter.
    fn store_full_key(
        &self,
        keys: &[SecretKey],
        source: Option<FullKeyFile>,
        input: &SecretInput,
    ) -> Result<Storage> {
        if self.key_file.is_none() && self.full_key_file.is_none() {
            offline_copy::check_is_durable(&self.out)?;
            let password = chosen_password::read(&input.passwords, Purpose::FullKey)?;
            return self.store_next_to_shares(keys, &password);
        }

        if let Some(path) = &self.full_key_file {
            offline_copy::check_is_durable(path)?;
        }
        disk::create_dir(&self.out)?;
        let number =
            self.number_after(source.as_ref().map_or(0, |source| source.last_split_number));

        if let Some(path) = &self.full_key_file {
            let password = generate_password()?;
            let is_password_chosen = false;
            FullKeyFile::new(keys, password.as_bytes(), is_password_chosen, number)?.write(path)?;
            return Ok(Storage {
                new_file: Some(path.clone()),
                generated_password: Some(password),
                number: Some(number),
                is_flat: false,
            });
        }

        if let (Some(mut source), Some(path)) = (source, &self.key_file) {
            source.last_split_number = number;
            source.save_counter(path);
            let is_flat = source.chosen_password;
            return Ok(Storage {
                new_file: None,
                generated_password: None,
                number: Some(number),
                is_flat,
            });
        }

        // Without a counter, the split is numbered only if the operator has passed `--number`.
        let number = self.number.map(|_| number);
        if let Some(number) = number {
            let next = number.saturating_add(1);
            output::warning(&format!(
                "this key file has no split counter; next time, add `--number {next}`"
            ));
        }
        Ok(Storage {
            new_file: None,
            generated_password: None,
            number,
            is_flat: true,
        })
    }

    /// Writes `whole.key` into `--out`. It doesn't use Octez's format, because without a split
    /// counter the nodes couldn't tell retired shares from current ones.
    fn store_next_to_shares(&self, keys: &[SecretKey], password: &Password) -> Result<Storage> {
        disk::create_dir(&self.out)?;
        let path = self.out.join(FULL_KEY_FILE);

        let number = self.number_after(0);
        // Recording this keeps later splits flat too.
        let is_password_chosen = true;
        FullKeyFile::new(keys, password.as_bytes(), is_password_chosen, number)?.write(&path)?;
        Ok(Storage {
            new_file: Some(path),
            generated_password: None,
            number: Some(number),
            is_flat: true,
        })
    }

    fn number_after(&self, previous: u64) -> u64 {
        let requested_minimum = u64::from(self.number.unwrap_or_default());
        previous.saturating_add(1).max(requested_minimum)
    }

    fn threshold(&self) -> usize {
        // `check_nodes` accepts only an odd number of nodes.
        let majority = self.nodes.len().div_ceil(2);
        self.threshold.unwrap_or(majority)
    }

    fn check_nodes(&self) -> Result<()> {
        if BTreeSet::from_iter(&self.nodes).len() < self.nodes.len() {
            return Err(usage_error("a node is listed twice; remove the duplicate"));
        }
        if self.nodes.contains(&NodeId(0)) {
            return Err(usage_error(
                "node IDs start at 1; see `quorate cluster status`",
            ));
        }

        match (self.nodes.len(), self.threshold()) {
            (3, 2) | (5, 3 | 4) => Ok(()),
            (3 | 5, _) => Err(usage_error(
                "the threshold must be a majority and tolerate a node failure; use 2 for three \
                 nodes, and 3 or 4 for five",
            )),
            _ => Err(usage_error(
                "a key can only be split for three or five nodes; list all of them, as in \
                 `--nodes 1,2,3`",
            )),
        }
    }

    /// Checks that the full key will be stored apart from the shares, and won't overwrite anything.
    fn check_full_key_file(&self) -> Result<()> {
        let Some(file) = &self.full_key_file else {
            return Ok(());
        };

        if file.symlink_metadata().is_ok() {
            return Err(usage_error(
                "the `--whole-key` file already exists; to split its key again, use `--key` \
                 instead",
            ));
        }
        if resolve(file).starts_with(resolve(&self.out)) {
            return Err(usage_error(
                "the full key must not travel with the shares; choose a file outside `--out`",
            ));
        }
        if self.key_file.is_none() && self.password_file.is_some() {
            return Err(usage_error(
                "the password for `--whole-key` is generated; omit `--password-file`",
            ));
        }
        Ok(())
    }

    /// Returns the keys to split, and the full key file if they came from one.
    fn read_or_generate_keys(
        &self,
        input: &SecretInput,
    ) -> Result<(Vec<SecretKey>, Option<FullKeyFile>)> {
        if self.key_file.is_none() {
            let count = if self.companion { 2 } else { 1 };
            let keys = (0..count)
                .map(|_| SecretKey::generate(Curve::Bls12_381))
                .collect::<Result<_, _>>()?;
            return Ok((keys, None));
        }

        let text = input.read_texts()?.swap_remove(0);
        if FullKeyFile::is_recognized(&text) {
            let file = FullKeyFile::parse(&text)?;
            return Ok((file.decrypt(&input.passwords)?, Some(file)));
        }

        // The offline computer has no keystore whose password we could try.
        let key = input.parse_key(&text, None)?;
        if key.public_key().curve() != Curve::Bls12_381 {
            return Err(sharing_error(SharingError::Curve));
        }
        Ok((vec![key], None))
    }

    /// Splits one key, and writes a share for each node in `passwords`.
    fn write_shares(
        &self,
        key: &SecretKey,
        storage: &Storage,
        passwords: &BTreeMap<NodeId, String>,
    ) -> Result<SplitKey> {
        let holders = passwords.keys().map(|node| node.0).collect();
        let (sharing, secrets) =
            Sharing::split(key, self.threshold(), &holders).map_err(sharing_error)?;
        let public_key = key.public_key().clone();
        let hash = public_key.hash();
        let possession = key
            .prove_possession(public_key.as_raw())
            .ok_or_else(|| sharing_error(SharingError::Curve))?;
        let registration_proof = self.baker.and_then(|baker| {
            key.prove_possession(RegistrationProof::new(&public_key, self.chain, baker).bytes())
        });
        let split = storage
            .number
            .map(|number| SplitNumber::new(key, sharing.id(), number));

        // Both maps are keyed by node ID, so they iterate in step.
        let mut shares = Vec::new();
        for ((&node, password), secret) in passwords.iter().zip(secrets.values()) {
            let file = if storage.is_flat {
                self.out.join(format!("node-{node}.share"))
            } else {
                self.out.join(format!("node-{node}/{hash}.share"))
            };
            let encrypted = secret.encrypt(password.as_bytes())?;
            let share = ShareFile {
                sharing: sharing.clone(),
                holder: node,
                possession: possession.clone(),
                split: split.clone(),
                secret: ShareSecret::Encrypted(encrypted),
            };

            write_and_verify(&share, &file, password)?;
            shares.push(WrittenShare {
                node,
                file,
                password: password.clone(),
            });
        }

        Ok(SplitKey {
            public_key_hash: hash,
            public_key,
            proof_of_possession: possession,
            registration_proof,
            shares,
            // This describes the split as a whole, so the holder is a placeholder.
            signers: ShareReport::new(&sharing, NodeId(0)),
        })
    }
}

/// Writes a share, then reads it back and decrypts it the way that its node will.
fn write_and_verify(share: &ShareFile, file: &Path, password: &str) -> Result<()> {
    if let Some(dir) = file.parent() {
        disk::create_dir(dir)?;
    }
    share.write(file)?;

    let text = input::read_text_file(file, CONFIG_BYTES_MAX)
        .map_err(|error| ExitError::new(Exit::Io, error))?;
    let written = ShareFile::parse(&text)
        .map_err(|error| ExitError::io(format!("{}: {error}", file.display())))?;
    written.decrypt(file, &Password::new(password.as_bytes()))?;
    Ok(())
}

/// Canonicalizes a path whose last components may not exist yet.
fn resolve(path: &Path) -> PathBuf {
    let absolute = path::absolute(path).unwrap_or_default();
    absolute
        .ancestors()
        .find_map(|ancestor| {
            let remainder = absolute.strip_prefix(ancestor).ok()?;
            Some(ancestor.canonicalize().ok()?.join(remainder))
        })
        .unwrap_or_default()
}

fn usage_error(message: &str) -> ExitError {
    ExitError::new(Exit::Config, message)
}

fn sharing_error(error: SharingError) -> ExitError {
    match error {
        SharingError::Randomness(error) => error.into(),
        SharingError::Curve | SharingError::Holders | SharingError::Threshold => ExitError::new(
            Exit::Config,
            format!("{error}; omit `--key` to generate a new key"),
        ),
    }
}

/// Refuses to reuse a directory, because an earlier split may have left the only full key in it.
fn check_empty(dir: &Path) -> Result<()> {
    match std::fs::read_dir(dir).map(|mut names| names.next()) {
        Ok(None) => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(FileError::new(dir, error).into()),
        Ok(Some(_)) => Err(ExitError::new(
            Exit::Config,
            format!(
                "{} is not empty; choose a new directory with `--out`",
                dir.display()
            ),
        )),
    }
}

/// Borrows the format of invitation codes, which detects typos in a password copied from paper.
fn generate_password() -> Result<String> {
    Ok(InvitationCode::random()?.to_string())
}
