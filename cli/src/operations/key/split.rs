//! Splits tz4 keys into one share for each node, and stores the full key.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{self, Path, PathBuf};

use node::exit::{Exit, ExitError};
use node::input::{self, WRITTEN_BYTES_MAX};
use node::keys::password::Password;
use node::keys::share::ShareReport;
use node::keys::share_file::{Locked, ShareFile};
use node::peers::invitation::Code;
use raft_store::disk;
use serde::Serialize;
use tezos::{
    Curve, PublicKey, PublicKeyHash, SecretKey, Sharing, SharingError, Signature, SplitNumber,
};

use super::chosen_password;
use super::full_key::FullKeyFile;
use super::passwords::Passwords;
use super::secret_input::SecretInput;
use super::shares::FULL_KEY_FILE;
use crate::Result;
use crate::ui::output;

/// Which key to split, for which nodes, and where to write the files.
pub(crate) struct Split {
    pub(crate) nodes: Vec<u64>,
    pub(crate) threshold: Option<usize>,
    pub(crate) out: PathBuf,
    pub(crate) whole_key: Option<PathBuf>,
    pub(crate) companion: bool,
    pub(crate) key: Option<PathBuf>,
    pub(crate) name: Option<String>,
    pub(crate) password_file: Option<PathBuf>,
    pub(crate) number: Option<u32>,
    pub(crate) role: Option<String>,
}

/// Where the full key is stored, and what that implies for this split.
struct Storage {
    /// The file that this command created, if any.
    new_file: Option<PathBuf>,
    generated_password: Option<String>,
    /// A key in Octez's format has no split counter, so only `--number` can number its splits.
    number: Option<u64>,
    /// Whether all shares go directly into `--out`, as in version 0.6.0, instead of one directory per node.
    is_flat: bool,
}

/// What the command has made.
#[derive(Serialize)]
pub(crate) struct SplitReport {
    #[serde(flatten)]
    pub(crate) key: SplitKey,
    pub(crate) companion: Option<SplitKey>,
    pub(crate) threshold: usize,
    /// Only if it is new.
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
    pub(crate) shares: Vec<WrittenShare>,
    #[serde(skip)]
    pub(crate) signers: ShareReport,
}

/// Each node has a separate password, so one that sees the medium with all files still gets only its shares.
#[derive(Serialize)]
pub(crate) struct WrittenShare {
    pub(crate) node: u64,
    pub(crate) file: PathBuf,
    pub(crate) password: String,
}

impl Split {
    pub(crate) fn run(&self) -> Result<SplitReport> {
        let (holders, threshold) = self.holders()?;
        check_empty(&self.out)?;
        self.check_place()?;
        let passwords = Passwords::open(self.password_file.clone(), false)?;
        let input = SecretInput::open(self.key.clone(), self.name.clone(), passwords)?;
        let (keys, source) = self.keys(&input)?;

        // Store the full key first: without it the shares could never be replaced, and no number may be used twice.
        let Storage {
            new_file,
            generated_password: whole_key_password,
            number,
            is_flat,
        } = self.store_full_key(&keys, source, &input)?;

        let passwords = holders
            .iter()
            .map(|node| Ok((*node, password()?)))
            .collect::<Result<_>>()?;
        let made = keys
            .iter()
            .map(|key| self.write_shares(key, (threshold, number), &passwords, is_flat));
        // Nobody has seen the password of a new file.
        let made = made
            .collect::<Result<Vec<_>, _>>()
            .inspect_err(|_| drop(new_file.as_deref().map(disk::remove)));
        let mut made = made?.into_iter();
        let (key, companion) = (
            made.next().ok_or_else(|| invalid(SharingError::Curve))?,
            made.next(),
        );
        let made = SplitReport {
            key,
            companion,
            threshold,
            whole_key_file: new_file,
            whole_key_password,
            experimental: true,
            is_flat,
        };
        Ok(made)
    }

    /// Creates `--out`, then writes the full key to a new file or counts this split in `source`.
    fn store_full_key(
        &self,
        keys: &[SecretKey],
        source: Option<FullKeyFile>,
        input: &SecretInput,
    ) -> Result<Storage> {
        if self.key.is_none() && self.whole_key.is_none() {
            return self.store_next_to_shares(keys, &chosen_password::read(&input.passwords)?);
        }

        disk::create_dir(&self.out).map_err(ExitError::io)?;
        let number = self.number_after(source.as_ref().map_or(0, |source| source.splits));

        if let Some(path) = &self.whole_key {
            let password = password()?;
            FullKeyFile::new(keys, password.as_bytes(), false, number)?.write(path)?;
            return Ok(Storage {
                new_file: Some(path.clone()),
                generated_password: Some(password),
                number: Some(number),
                is_flat: false,
            });
        }

        if let (Some(mut source), Some(path)) = (source, &self.key) {
            source.splits = number;
            source.write_again(path);
            let is_flat = source.chosen_password;
            return Ok(Storage {
                new_file: None,
                generated_password: None,
                number: Some(number),
                is_flat,
            });
        }

        let number = self.number.map(|_| number);
        if let Some(number) = number {
            let next = number.saturating_add(1);
            output::warning(&format!(
                "this key file cannot count its splits; next time, add `--number {next}`"
            ));
        }
        Ok(Storage {
            new_file: None,
            generated_password: None,
            number,
            is_flat: true,
        })
    }

    /// Writes `whole.key` into `--out`, where scripts for version 0.6.0 expect it. That version used Octez's format, but
    /// without a split counter the nodes couldn't tell retired shares from current ones.
    fn store_next_to_shares(&self, keys: &[SecretKey], password: &Password) -> Result<Storage> {
        disk::create_dir(&self.out).map_err(ExitError::io)?;
        let path = self.out.join(FULL_KEY_FILE);

        let number = self.number_after(0);
        FullKeyFile::new(keys, password.as_bytes(), true, number)?.write(&path)?;
        Ok(Storage {
            new_file: Some(path),
            generated_password: None,
            number: Some(number),
            is_flat: true,
        })
    }

    fn number_after(&self, previous: u64) -> u64 {
        previous
            .saturating_add(1)
            .max(self.number.unwrap_or_default().into())
    }

    fn holders(&self) -> Result<(BTreeSet<u64>, usize)> {
        let holders = BTreeSet::from_iter(self.nodes.iter().copied());
        let threshold = self.threshold.unwrap_or_else(|| holders.len().div_ceil(2));
        let what = match (holders.len(), threshold) {
            (count, _) if count < self.nodes.len() => "a node is named twice; name each one once",
            _ if holders.contains(&0) => {
                "the ids of nodes start with 1; see `quorate cluster status`"
            }
            (3, 2) | (5, 3 | 4) => return Ok((holders, threshold)),
            (3 | 5, _) => {
                "the threshold must be a majority that lets one node fail; use 2 of three nodes, or 3 or 4 of five"
            }
            _ => "a key is split for three or five nodes; name all of them, as in `--nodes 1,2,3`",
        };
        Err(ExitError::new(Exit::Config, what))
    }

    /// Checks that the whole key gets a separate place, and replaces no other one.
    fn check_place(&self) -> Result<()> {
        let real = |path: &Path| {
            let whole = path::absolute(path).unwrap_or_default();
            let known = whole
                .ancestors()
                .find_map(|dir| Some(dir.canonicalize().ok()?.join(whole.strip_prefix(dir).ok()?)));
            known.unwrap_or_default()
        };
        let what = match (&self.whole_key, &self.key, &self.password_file) {
            (Some(file), ..) if file.symlink_metadata().is_ok() => {
                "the file of `--whole-key` exists already; to split its key again, use `--key` instead"
            }
            (Some(file), ..) if real(file).starts_with(real(&self.out)) => {
                "the whole key must not travel with the shares; choose a file outside `--out`"
            }
            (Some(_), None, Some(_)) => {
                "the password of `--whole-key` is generated; leave out `--password-file`"
            }
            _ => return Ok(()),
        };
        Err(ExitError::new(Exit::Config, what))
    }

    /// Returns the keys to split, and their file if it is ours.
    fn keys(&self, input: &SecretInput) -> Result<(Vec<SecretKey>, Option<FullKeyFile>)> {
        if self.key.is_none() {
            let new = (0..=u8::from(self.companion)).map(|_| SecretKey::generate(Curve::Bls12_381));
            return Ok((new.collect::<Result<_, _>>().map_err(ExitError::io)?, None));
        }
        let text = input.texts()?.swap_remove(0);
        if FullKeyFile::is_in(&text) {
            let whole = FullKeyFile::parse(&text)?;
            return Ok((whole.open(&input.passwords)?, Some(whole)));
        }
        let key = Some(input.key_in(&text, None)?)
            .filter(|key| key.public_key().curve() == Curve::Bls12_381);
        Ok((vec![key.ok_or_else(|| invalid(SharingError::Curve))?], None))
    }

    /// Writes the file of each node, and opens it again as that node will.
    fn write_shares(
        &self,
        key: &SecretKey,
        (threshold, number): (usize, Option<u64>),
        passwords: &BTreeMap<u64, String>,
        is_flat: bool,
    ) -> Result<SplitKey> {
        let (sharing, secrets) =
            Sharing::split(key, threshold, &passwords.keys().copied().collect())
                .map_err(invalid)?;
        let (public_key, hash) = (key.public_key().clone(), key.public_key().hash());
        let possession = key
            .prove_possession(public_key.as_raw())
            .ok_or_else(|| invalid(SharingError::Curve))?;
        let split = number.map(|number| SplitNumber::new(key, sharing.id(), number));
        let mut shares = Vec::new();
        for ((node, password), secret) in passwords.clone().into_iter().zip(secrets.values()) {
            let file = self.out.join(if is_flat {
                format!("node-{node}.share")
            } else {
                format!("node-{node}/{hash}.share")
            });
            file.parent()
                .map_or(Ok(()), disk::create_dir)
                .map_err(ExitError::io)?;
            let secret =
                Locked::Encrypted(secret.encrypt(password.as_bytes()).map_err(ExitError::io)?);
            let (sharing, possession, split) = (sharing.clone(), possession.clone(), split.clone());
            ShareFile {
                sharing,
                holder: node,
                possession,
                split,
                secret,
            }
            .write(&file)?;
            let read =
                input::file(&file, WRITTEN_BYTES_MAX).and_then(|text| ShareFile::parse(&text));
            read.map_err(ExitError::io)?
                .decrypt(&file, &Password::new(password.as_bytes()))?;
            shares.push(WrittenShare {
                node,
                file,
                password,
            });
        }
        let signers = ShareReport::new(&sharing, 0);
        Ok(SplitKey {
            public_key_hash: hash,
            public_key,
            proof_of_possession: possession,
            shares,
            signers,
        })
    }

    /// Returns the commands that put new keys to use, and writes them beside the whole key. On the medium of the
    /// shares, a hacked node could put its own key into them.
    pub(crate) fn commands(&self, made: &SplitReport) -> String {
        let Some(role) = self
            .role
            .as_deref()
            .or_else(|| self.key.is_none().then_some("consensus"))
        else {
            return "When all nodes have their shares, run `quorate key check`. It deletes old shares.\n".to_owned();
        };
        let (mut imports, mut registers) = (String::new(), String::new());
        for (role, key) in [(role, &made.key)]
            .into_iter()
            .chain(made.companion.iter().map(|key| ("companion", key)))
        {
            let SplitKey {
                public_key_hash: hash,
                public_key,
                proof_of_possession: proof,
                ..
            } = key;
            imports += &format!(" --key {hash}");
            // Not a name in the wallet: for a remote key, octez stores whichever public key a node sends.
            registers += &format!(
                "octez-client --base-dir WALLET --endpoint OCTEZ_NODE set {role} key for MY_BAKER to text:unencrypted:{public_key} --{role}-key-pop {proof}\n"
            );
        }
        let more = made.companion.as_ref().map_or_else(
            || format!("--role {role}"),
            |it| format!("--companion {}", it.public_key_hash),
        );
        let commands = format!(
            "# On one node, when all have their shares:\nquorate key enroll {} {more} --head OCTEZ_NODE\n\n\
             # On the machine of your baker:\nquorate connect{imports}\n\n# With your manager key:\n{registers}",
            made.key.public_key_hash
        );
        let file = self
            .whole_key
            .as_ref()
            .map(|file| file.with_added_extension("txt"));
        let file = file.filter(|file| {
            !file.exists() && disk::write_atomically(file, &[commands.as_bytes()]).is_ok()
        });
        let also = file
            .map(|file| format!(", which are also in {}", file.display()))
            .unwrap_or_default();
        format!("Then these commands{also}:\n\n{commands}")
    }
}

fn invalid(error: SharingError) -> ExitError {
    match error {
        SharingError::Randomness(_) => ExitError::io(error),
        SharingError::Curve | SharingError::Holders | SharingError::Threshold => ExitError::new(
            Exit::Config,
            format!("{error}; leave out `--key` to create one"),
        ),
    }
}

/// Checks that nothing would be replaced: the directory of an earlier split may have the only whole key.
fn check_empty(dir: &Path) -> Result<()> {
    match std::fs::read_dir(dir).map(|mut names| names.next()) {
        Ok(None) => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(ExitError::io(disk::at(dir, error))),
        Ok(Some(_)) => Err(ExitError::new(
            Exit::Config,
            format!(
                "{} is not empty; name a new directory with `--out`",
                dir.display()
            ),
        )),
    }
}

fn password() -> Result<String> {
    Ok(Code::random().map_err(ExitError::io)?.to_string())
}
