//! One result of `quorate check`: a problem and the code that identifies it.
//!
//! `Severity::Nothing` marks a mere hint.

use std::fmt;

use nix::unistd::Uid;
use serde::Serialize;
use serde_json::{Value, json};
use status::{Code, Problem, Severity};

use crate::local::shell_command::NotInspected;

/// Identifies a problem that only the CLI can detect. The nodes' own problems have a [`Code`].
///
/// **Invariant:** the serialized names are stable, and none of them is also the name of a [`Code`].
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize)]
#[cfg_attr(test, derive(serde::Deserialize))]
#[serde(rename_all = "snake_case")]
pub(crate) enum LocalCode {
    // The local node
    BackupTimerDisabled,
    ConfigInvalid,
    NoNode,
    NodeDamaged,
    NodeDisabled,
    NodeDowngraded,
    NodeStopped,
    NodeUnresponsive,
    RestartPending,
    SecretsUnreadable,
    ServiceLimit,

    // The cluster
    CanRegisterKeys,
    CanSpend,
    ChainUnavailable,
    ClusterAlert,
    DrillFailed,

    // This host
    NotInspected,

    // Other signers
    DeviceBypassed,
    DeviceExposed,
    DeviceUnprotected,
    OldSigner,
    ReplacedSigner,
    CurrentSignerDown,
    UnknownSigner,

    // The load balancer
    AddressUnusable,
    BalancerCustomized,
    BalancerDisabled,
    BalancerDown,
    BalancerOutdated,
    BalancerUpdatePending,
    ClusterReplaced,
    ClusterUnreachable,
    ConnectionUnreadable,
    FollowerStopped,
    NoReadyNode,
    NodeListUnconfirmed,
    NodeNotReady,
    NodeUnreachable,
    NotQuorate,
    OtherBalancer,
    PortBlocked,

    // Wallets
    KeyLookupFailed,
    KeyNotEnrolled,
    NoAuthorizedKey,
    NoWallet,
    NotAuthorized,
    SecretInBackup,
    TestSignatureFailed,
    WalletBypasses,
    WalletKeyMismatch,
    WalletLacksKey,
    WalletMissing,
    WalletNotConnected,
    WalletUnreadable,

    // Bakers
    AwaitingActivation,
    AwaitingRequest,
    BakerCutOff,
    BakerDisabled,
    BakerElsewhere,
    BakerHidden,
    BakerLacksKey,
    BakerNamesUnknownKey,
    BakerNeedsRestart,
    BakerNotFound,
    BakerOverdue,
    BakerStopped,
    BakerUnconfirmed,
    DefaultRemoteSigner,
    DuplicateBaker,
    NoRecordState,
}

#[derive(Clone)]
pub(crate) struct Finding {
    /// If this is set, the problem's own code is [`Code::Other`].
    pub(super) local_code: Option<LocalCode>,
    pub(crate) problem: Problem,
    /// Whether the check passes despite the problem's severity.
    pub(super) is_advisory: bool,
    /// Whether it concerns a baker that this host doesn't run.
    pub(super) is_foreign: bool,
}

impl Finding {
    /// `diagnosis` is a sentence without its final period.
    pub(crate) fn new(code: LocalCode, severity: Severity, diagnosis: impl Into<String>) -> Self {
        Self {
            local_code: Some(code),
            ..Problem::new(Code::Other, severity, diagnosis).into()
        }
    }

    /// Creates a finding for a condition that the nodes can report too, under the same code.
    pub(super) fn cluster(code: Code, severity: Severity, diagnosis: impl Into<String>) -> Self {
        Problem::new(code, severity, diagnosis).into()
    }

    /// This is only a hint, because most unreadable directories have nothing to do with Tezos.
    pub(super) fn unlisted(paths: &NotInspected) -> Self {
        Self::new(
            LocalCode::NotInspected,
            Severity::Nothing,
            paths.to_string(),
        )
        .with_fix(
            "A wallet or signer with your key could be hiding there. Run this command as root, or \
             look for yourself.",
        )
    }

    pub(super) fn not_inspected(gap: &NotInspected) -> Self {
        // Other users can never inspect everything, and their checks must still be able to pass.
        let (severity, fix) = if Uid::effective().is_root() {
            (Severity::Later, "Fix that, and run this command again.")
        } else {
            (Severity::Nothing, "Run this command as root.")
        };
        Self::new(LocalCode::NotInspected, severity, gap.to_string())
            .with_fix(format!("The checks of this host are incomplete. {fix}"))
    }

    pub(crate) fn with_fix(mut self, fix: impl Into<String>) -> Self {
        self.problem.fix = fix.into();
        self
    }

    /// Adds a fix that leads up to a command. A colon is appended to `fix`.
    pub(crate) fn with_command(self, fix: impl fmt::Display, command: impl Into<String>) -> Self {
        self.with_commands(fix, vec![command.into()])
    }

    pub(super) fn with_commands(mut self, fix: impl fmt::Display, commands: Vec<String>) -> Self {
        self.problem = self.problem.with_commands(fix, commands);
        self
    }

    /// Lets the check pass despite this finding.
    pub(super) const fn advisory(mut self) -> Self {
        self.is_advisory = true;
        self
    }

    pub(super) fn fails_check(&self) -> bool {
        self.problem.severity != Severity::Nothing && !self.is_advisory && !self.is_foreign
    }

    /// Has the fields of a problem in `status --json`, and `fails`.
    pub(super) fn to_json(&self) -> Value {
        let problem = &self.problem;
        let code = match self.local_code {
            Some(code) => json!(code),
            None => json!(problem.code),
        };
        json!({
            "code": code,
            "cost": problem.severity,
            "fails": self.fails_check(),
            "what": problem.diagnosis,
            "next": problem.fix,
            "commands": problem.commands,
            "key": problem.key,
            "delegate": problem.delegate,
        })
    }
}

impl From<Problem> for Finding {
    fn from(problem: Problem) -> Self {
        Self {
            local_code: None,
            is_foreign: false,
            // An operator may well prefer to keep operations away from an online key.
            is_advisory: problem.code == Code::CannotVote || problem.is_advisory,
            problem,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each release records its check codes from the reference.
    #[test]
    fn every_documented_check_code_exists() {
        let reference = include_str!("../../../../docs/reference/api.md");
        let (_, rest) = reference.split_once("\n## Check codes\n").unwrap();
        let (section, _) = rest.split_once("\n## ").unwrap();

        let first_cells = section.lines().filter_map(|row| row.split('|').nth(1));
        for code in first_cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)) {
            serde_json::from_value::<LocalCode>(json!(code)).unwrap();
        }
    }
}
