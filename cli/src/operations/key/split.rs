//! `quorate key split`: splits tz4 keys into one share for each node. It needs no node, and no network.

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
use tezos::printed::shell;
use tezos::{
    Curve, PublicKey, PublicKeyHash, SecretKey, Sharing, SharingError, Signature, SplitNumber,
};

use super::chosen_password;
use super::secret_input::SecretInput;
use super::shares::EXPERIMENTAL;
use super::whole_key::{self, WholeKey};
use crate::local::output;

#[derive(Debug, clap::Args)]
pub(in crate::commands) struct Split {
    /// Ids of the three or five nodes, as `quorate cluster status` shows them
    #[arg(long, required = true, value_delimiter = ',', value_name = "ID,ID,ID", value_parser = node_id)]
    nodes: Vec<u64>,
    /// How many nodes must sign. Default: a majority
    #[arg(long, value_name = "N")]
    threshold: Option<usize>,
    /// New or empty directory for the shares. Each node gets a directory in it
    #[arg(long, default_value = "split", value_name = "DIR", value_parser = crate::path_argument::parser())]
    out: PathBuf,
    /// New file for the whole key, outside that directory. Its password is generated. Default for a new key:
    /// `whole.key` next to the shares, with a password that you choose
    #[arg(long, value_name = "FILE", value_parser = crate::path_argument::parser())]
    whole_key: Option<PathBuf>,
    /// Create a companion key too
    #[arg(long, requires = "whole_key", conflicts_with_all = ["key", "role"])]
    companion: bool,
    /// File with the key to split: the whole key of an earlier split, or octez's `secret_keys`. Default: a new key
    #[arg(long, alias = "file", value_name = "FILE", value_parser = crate::path_argument::parser())]
    key: Option<PathBuf>,
    /// Which key of `secret_keys`, by its name in octez
    #[arg(long, value_name = "NAME", requires = "key")]
    name: Option<String>,
    /// File with the password of `--key`, or of a new key without `--whole-key`. Default: a prompt
    #[arg(long, value_name = "FILE", value_parser = crate::path_argument::parser())]
    password_file: Option<PathBuf>,
    /// Number of this split, if a node asks for one. Default: the next one of the whole key
    #[arg(long, value_name = "N")]
    number: Option<u32>,
    /// How your baker will use the key, for the commands that register it. Default for a new key: consensus
    #[arg(long, value_parser = ["consensus", "companion"])]
    role: Option<String>,
    /// Print JSON, with the passwords
    #[arg(long)]
    json: bool,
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
struct Made {
    #[serde(flatten)]
    key: MadeKey,
    companion: Option<MadeKey>,
    threshold: usize,
    /// Only if it is new.
    whole_key_file: Option<PathBuf>,
    whole_key_password: Option<String>,
    experimental: bool,
}

#[derive(Serialize)]
struct MadeKey {
    public_key_hash: PublicKeyHash,
    public_key: PublicKey,
    proof_of_possession: Signature,
    shares: Vec<MadeShare>,
    #[serde(skip)]
    signers: ShareReport,
}

/// Each node has a separate password, so one that sees the medium with all files still gets only its shares.
#[derive(Serialize)]
struct MadeShare {
    node: u64,
    file: PathBuf,
    password: String,
}

impl Split {
    pub(super) fn run(self) -> Result<(), ExitError> {
        let (holders, threshold) = self.holders()?;
        check_empty(&self.out)?;
        self.check_place()?;
        let mut input = SecretInput::of(
            self.key.clone(),
            self.name.clone(),
            self.password_file.clone(),
        );
        input.open()?;
        let (keys, source) = self.keys(&input)?;

        // Store the full key first: without it the shares could never be replaced, and no number may be used twice.
        let Storage {
            new_file,
            generated_password: whole_key_password,
            number,
            is_flat,
        } = self.store_whole_key(&keys, source, &input)?;

        let passwords = holders
            .iter()
            .map(|node| Ok((*node, password()?)))
            .collect::<Result<_, ExitError>>()?;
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
        let made = Made {
            key,
            companion,
            threshold,
            whole_key_file: new_file,
            whole_key_password,
            experimental: true,
        };
        let commands = self.commands(&made);
        match self.json {
            true => output::json(&made)?,
            false => self.print(&made, is_flat, &commands),
        }
        if is_flat {
            output::note(&format!(
                "WARNING: keep the whole key apart from the shares, and never delete it. For a separate file with a generated \
                 password, split it again with `--key {} --whole-key NEW_FILE`",
                made.whole_key_file
                    .iter()
                    .chain(&self.key)
                    .map(shell)
                    .next()
                    .unwrap_or_default()
            ));
        }
        output::note(EXPERIMENTAL);
        Ok(())
    }

    /// Creates `--out`, then writes the full key to a new file or counts this split in `source`.
    fn store_whole_key(
        &self,
        keys: &[SecretKey],
        source: Option<WholeKey>,
        input: &SecretInput,
    ) -> Result<Storage, ExitError> {
        if self.key.is_none() && self.whole_key.is_none() {
            return self.store_next_to_shares(keys, &chosen_password::read(&input.passwords)?);
        }

        disk::create_dir(&self.out).map_err(ExitError::io)?;
        let number = self.number_after(source.as_ref().map_or(0, |source| source.splits));

        if let Some(path) = &self.whole_key {
            let password = password()?;
            WholeKey::new(keys, password.as_bytes(), false, number)?.write(path)?;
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
            output::note(&format!(
                "warning: this key file cannot count its splits; next time, add `--number {next}`"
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
    fn store_next_to_shares(
        &self,
        keys: &[SecretKey],
        password: &Password,
    ) -> Result<Storage, ExitError> {
        disk::create_dir(&self.out).map_err(ExitError::io)?;
        let path = self.out.join(whole_key::DEFAULT_NAME);

        let number = self.number_after(0);
        WholeKey::new(keys, password.as_bytes(), true, number)?.write(&path)?;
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

    fn holders(&self) -> Result<(BTreeSet<u64>, usize), ExitError> {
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
    fn check_place(&self) -> Result<(), ExitError> {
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
    fn keys(&self, input: &SecretInput) -> Result<(Vec<SecretKey>, Option<WholeKey>), ExitError> {
        if self.key.is_none() {
            let new = (0..=u8::from(self.companion)).map(|_| SecretKey::generate(Curve::Bls12_381));
            return Ok((new.collect::<Result<_, _>>().map_err(ExitError::io)?, None));
        }
        let text = input.texts()?.swap_remove(0);
        if WholeKey::is_in(&text) {
            let whole = WholeKey::parse(&text)?;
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
    ) -> Result<MadeKey, ExitError> {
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
            shares.push(MadeShare {
                node,
                file,
                password,
            });
        }
        let signers = ShareReport::new(&sharing, 0);
        Ok(MadeKey {
            public_key_hash: hash,
            public_key,
            proof_of_possession: possession,
            shares,
            signers,
        })
    }

    /// Returns the commands that put new keys to use, and writes them beside the whole key. On the medium of the
    /// shares, a hacked node could put its own key into them.
    fn commands(&self, made: &Made) -> String {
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
            let MadeKey {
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

    fn print(&self, made: &Made, is_flat: bool, commands: &str) {
        for key in [&made.key].into_iter().chain(&made.companion) {
            let MadeKey {
                public_key_hash: hash,
                public_key,
                proof_of_possession: proof,
                signers,
                ..
            } = key;
            output::line(&format!(
                "{hash}  {public_key}\n{signers}\nproof of possession: {proof}"
            ));
        }
        let shares = made.key.shares.iter().map(|it| {
            (
                it.file.parent().filter(|_| !is_flat).unwrap_or(&it.file),
                &it.password,
            )
        });
        for (path, password) in shares.chain(
            made.whole_key_file
                .as_deref()
                .zip(made.whole_key_password.as_ref()),
        ) {
            output::line(&format!("{}  password: {password}", path.display()));
        }
        output::note(&format!(
            "\nWrite down these passwords. Keep the whole key offline, with a second copy: you need it to replace a node.\n\
             Give each node only its own shares and password. There, run:\n\n    \
             quorate key import --file node-ID{}{}\n\n{commands}",
            if is_flat { ".share" } else { "" },
            if self.key.is_none() {
                " --authorized-key PUBLIC_KEY"
            } else {
                "    # on a new node, add --authorized-key PUBLIC_KEY"
            },
        ));
        if self.key.is_none() && self.role.is_none() && !self.companion {
            output::note("A tz4 baker also needs a companion key. `--companion` creates both.\n");
        }
    }
}

fn node_id(text: &str) -> Result<u64, &'static str> {
    let id = text.trim().parse();
    id.map_err(|_other| "use the numbers of the nodes, as in `--nodes 1,2,3`; see `quorate cluster status`")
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
fn check_empty(dir: &Path) -> Result<(), ExitError> {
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

fn password() -> Result<String, ExitError> {
    Ok(Code::random().map_err(ExitError::io)?.to_string())
}
