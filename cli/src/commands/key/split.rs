//! `quorate key split`: splits a tz4 key into one share for each node. It needs no node, and no network.

use std::collections::BTreeSet;
use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};

use node::exit::{Exit, ExitError};
use node::input::{self, WRITTEN_BYTES_MAX};
use node::keys::password::Password;
use node::keys::share::ShareReport;
use node::keys::share_file::{Locked, ShareFile};
use node::peers::invitation::Code;
use raft_store::disk;
use serde::Serialize;
use tezos::{Curve, PublicKey, PublicKeyHash, SecretKey, Sharing, SharingError, Signature};

use super::secret_input::SecretInput;
use super::shares::EXPERIMENTAL;
use crate::local::output;

#[derive(Debug, clap::Args)]
pub(in crate::commands) struct Split {
    /// Ids of the three or five nodes, as `quorate cluster status` shows them
    #[arg(long, required = true, value_delimiter = ',', value_name = "ID,ID,ID", value_parser = node_id)]
    nodes: Vec<u64>,
    /// How many nodes must sign. Default: a majority
    #[arg(long, value_name = "N")]
    threshold: Option<usize>,
    /// New or empty directory for the files
    #[arg(long, default_value = "split", value_name = "DIR", value_parser = crate::path_argument::parser())]
    out: PathBuf,
    /// File with the key to split, such as `whole.key` of an earlier split, or octez's `secret_keys`. Default: a new key
    #[arg(long, alias = "file", value_name = "FILE", value_parser = crate::path_argument::parser())]
    key: Option<PathBuf>,
    /// Which key of `secret_keys`, by its name in octez
    #[arg(long, value_name = "NAME", requires = "key")]
    name: Option<String>,
    /// File with the password of the whole key. Default: a prompt
    #[arg(long, value_name = "FILE", value_parser = crate::path_argument::parser())]
    password_file: Option<PathBuf>,
    /// How your baker will use the key, for the commands that register it. Default for a new key: consensus
    #[arg(long)]
    role: Option<Role>,
    /// Print JSON, with the passwords of the shares
    #[arg(long)]
    json: bool,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Role {
    Consensus,
    Companion,
}

/// What the command has made.
#[derive(Serialize)]
struct Made {
    public_key_hash: PublicKeyHash,
    public_key: PublicKey,
    proof_of_possession: Signature,
    threshold: usize,
    shares: Vec<MadeShare>,
    /// Only for a new key.
    whole_key_file: Option<PathBuf>,
    experimental: bool,
}

/// Each has its own password, so a node that sees the medium with all files still gets only one share.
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
        let mut input = SecretInput::of(self.key.clone(), self.name.clone(), self.password_file.clone());
        input.open()?;
        let (key, password) = match self.key {
            Some(_) => (input.read(None)?, None),
            None => (SecretKey::generate(Curve::Bls12_381).map_err(ExitError::io)?, Some(new_password(&input)?)),
        };
        let (sharing, secrets) = Sharing::split(&key, threshold, &holders).map_err(invalid)?;
        let public_key = key.public_key();
        let proof = key.prove_possession(public_key.as_raw()).ok_or_else(|| invalid(SharingError::Curve))?;
        disk::create_dir(&self.out).map_err(ExitError::io)?;
        // First, because shares without it could not be made again.
        let whole = password.map(|password| write_whole(&self.out, &key, &password));
        let whole_key_file = whole.transpose()?;
        let shares = secrets.iter().map(|(node, secret)| write_share(&self.out, (&sharing, &proof), *node, secret));
        let made = Made {
            public_key_hash: public_key.hash(),
            public_key: public_key.clone(),
            shares: shares.collect::<Result<_, _>>()?,
            proof_of_possession: proof,
            threshold,
            whole_key_file,
            experimental: true,
        };
        match self.json {
            true => output::json(&made)?,
            false => self.print(&made, &sharing),
        }
        output::note(EXPERIMENTAL);
        Ok(())
    }

    fn holders(&self) -> Result<(BTreeSet<u64>, usize), ExitError> {
        let holders = BTreeSet::from_iter(self.nodes.iter().copied());
        let threshold = self.threshold.unwrap_or_else(|| holders.len().div_ceil(2));
        let what = match (holders.len(), threshold) {
            (count, _) if count < self.nodes.len() => "a node is named twice; name each one once",
            _ if holders.contains(&0) => "the ids of nodes start with 1; see `quorate cluster status`",
            (3, 2) | (5, 3 | 4) => return Ok((holders, threshold)),
            (3 | 5, _) => {
                "the threshold must be a majority that lets one node fail; use 2 of three nodes, or 3 or 4 of five"
            }
            _ => "a key is split for three or five nodes; name all of them, as in `--nodes 1,2,3`",
        };
        Err(ExitError::new(Exit::Config, what))
    }

    fn print(&self, made: &Made, sharing: &Sharing) {
        let Made { public_key, proof_of_possession: proof, .. } = made;
        output::line(&format!("{}  {public_key}", made.public_key_hash));
        output::line(&ShareReport::new(sharing, 0).to_string());
        output::line(&format!("proof of possession: {proof}"));
        for share in &made.shares {
            output::line(&format!("{}  password: {}", share.file.display(), share.password));
        }
        output::note(
            "\nWrite down these passwords. Give each node its own file and password, and no other. There, run:\n\n    \
             quorate key import --file FILE --ask-password\n",
        );
        output::note(&match &made.whole_key_file {
            Some(file) => format!(
                "This is a new key. {} has all of it, under your password. Keep it offline: you need it to replace a node.\n",
                file.display()
            ),
            None => {
                "Keep the whole key offline: you need it to replace a node. When all nodes have their shares, run\n\
                     `quorate key check`. It deletes old shares, and says what else is left to do.\n"
                    .to_owned()
            }
        });
        let role = match self.role {
            None if self.key.is_some() => return,
            None | Some(Role::Consensus) => "consensus",
            Some(Role::Companion) => "companion",
        };
        // Not a name in the wallet: for a remote key, octez stores whichever public key a node sends.
        output::note(&format!(
            "When the cluster can sign with it, register it with your manager key:\n\n    \
             octez-client set {role} key for MY_BAKER to text:unencrypted:{public_key} --{role}-key-pop {proof}\n"
        ));
        if role == "consensus" && self.key.is_none() {
            output::note(
                "A tz4 baker also needs a companion key. Run this again with `--role companion`, and another `--out`.\n",
            );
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
        SharingError::Curve | SharingError::Holders | SharingError::Threshold => {
            ExitError::new(Exit::Config, format!("{error}; leave out `--key` to create one"))
        }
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
            format!("{} is not empty; name a new directory with `--out`", dir.display()),
        )),
    }
}

fn new_password(input: &SecretInput) -> Result<Password, ExitError> {
    if let Some(password) = input.first_password()? {
        return Ok(password);
    }
    if !io::stdin().is_terminal() {
        let what = "the whole key needs a password, and there is no terminal; use `--password-file`";
        return Err(ExitError::new(Exit::Password, what));
    }
    let password = output::password("new password of the whole key: ")?;
    match output::password("the same again: ")?.as_bytes() == password.as_bytes() {
        true => Ok(password),
        false => Err(ExitError::new(Exit::Password, "the passwords differ; nothing was written")),
    }
}

fn write_whole(dir: &Path, key: &SecretKey, password: &Password) -> Result<PathBuf, ExitError> {
    let path = dir.join("whole.key");
    let line = format!("{}\n", key.encrypt(password.as_bytes()).map_err(ExitError::io)?);
    disk::write_atomically(&path, &[line.as_bytes()]).map_err(ExitError::io)?;
    Ok(path)
}

/// Writes the file of one node, and opens it again as that node will.
fn write_share(
    dir: &Path,
    (sharing, proof): (&Sharing, &Signature),
    node: u64,
    secret: &SecretKey,
) -> Result<MadeShare, ExitError> {
    let password = Code::random().map_err(ExitError::io)?.to_string();
    let encrypted = secret.encrypt(password.as_bytes()).map_err(ExitError::io)?;
    let share = ShareFile {
        sharing: sharing.clone(),
        holder: node,
        possession: proof.clone(),
        secret: Locked::Encrypted(encrypted),
    };
    let file = dir.join(format!("node-{node}.share"));
    share.write(&file)?;
    let read = input::file(&file, WRITTEN_BYTES_MAX).and_then(|text| ShareFile::parse(&text));
    read.map_err(ExitError::io)?.decrypt(&file, &Password::new(password.as_bytes()))?;
    Ok(MadeShare { node, file, password })
}
