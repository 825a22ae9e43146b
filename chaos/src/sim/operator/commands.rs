//! Sends operator commands to nodes, and writes the replies to the history.

use std::sync::Arc;
use std::time::Duration;

use checker::history::{Action, Event, OperatorReply};
use node::cluster::{Cluster, OutstandingGrants};
use raft_store::replica::{CommitError, Committed};
use rules::command::{ApplyOutcome, OperatorCommand, Refusal};
use tokio::time::sleep;

use crate::sim::network::Machine;
use crate::sim::recorder::entry;
use crate::sim::rng::{RngStream, SimRng};
use crate::sim::time::deadline_after;
use crate::sim::world::World;

/// How long the operator waits for a commit, and then for outstanding grants.
const TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(super) struct CommandSender {
    pub(super) world: Arc<World>,
    pub(super) rng: SimRng,
    /// Every command so far, from which late duplicates are drawn.
    sent: Vec<OperatorCommand>,
}

/// The result of one attempt to commit a command.
pub(super) enum Reply {
    Committed(Committed),
    Refused(Refusal),
    /// The command may be committed later.
    Unknown,
    /// The node was not the leader, or it ended before it answered.
    Missing,
}

impl CommandSender {
    pub(super) fn new(world: &Arc<World>, operator: u64) -> Self {
        Self {
            world: Arc::clone(world),
            rng: SimRng::new(world.plan.seed, RngStream::Operator, operator),
            sent: Vec::new(),
        }
    }

    /// Commits a command, and waits until no earlier grant is outstanding.
    pub(super) async fn execute(
        &mut self,
        machine: Machine,
        action: Action,
        command: OperatorCommand,
    ) -> OperatorReply {
        match self.commit(machine, action, command).await {
            Some(committed) => self.wait_for_grants(committed).await,
            None => OperatorReply::Refused,
        }
    }

    /// Commits a command, retrying while the outcome is unknown. Returns `None` if the command was
    /// refused or its outcome remains unknown.
    pub(super) async fn commit(
        &mut self,
        mut machine: Machine,
        action: Action,
        command: OperatorCommand,
    ) -> Option<CommittedCommand> {
        let history = &self.world.history;
        let number = history.next_command();
        history.write(Event::OperatorAsked {
            command: number,
            action,
        });
        self.sent.push(command.clone());

        let mut is_unknown = false;
        for _attempt in 0..3 {
            match self.propose(machine, &command).await {
                Reply::Committed(committed) => {
                    self.world.history.write(Event::Decided {
                        command: number,
                        entry: entry(committed.entry),
                    });
                    self.write_reply(number, OperatorReply::Committed);
                    return Some(CommittedCommand {
                        number,
                        machine,
                        index: committed.entry.index,
                    });
                }
                // An earlier attempt may have succeeded and raised the generation.
                Reply::Refused(_) if is_unknown => break,
                // The same goes for a duplicate of this attempt that the network delivered.
                Reply::Refused(Refusal::Generation { expected, actual })
                    if self.world.plan.conditions.duplicated_per_mille > 0
                        && actual.checked_sub(expected) == Some(1) =>
                {
                    break;
                }
                Reply::Refused(_) => {
                    self.write_reply(number, OperatorReply::Refused);
                    return None;
                }
                Reply::Unknown | Reply::Missing => is_unknown = true,
            }
            machine = self.any_machine();
            sleep(Duration::from_millis(100)).await;
        }

        self.count("operator: outcome unknown");
        self.write_reply(number, OperatorReply::Unknown);
        None
    }

    /// Waits until no grant from before a command is outstanding.
    pub(super) async fn wait_for_grants(&self, committed: CommittedCommand) -> OperatorReply {
        let CommittedCommand {
            number,
            machine,
            index,
        } = committed;
        let outstanding = self.run_on(machine, move |cluster| async move {
            cluster
                .wait_for_outstanding_grants(index, deadline_after(TIMEOUT))
                .await
        });
        let is_drained = outstanding
            .await
            .as_ref()
            .is_some_and(OutstandingGrants::is_drained);
        if !is_drained {
            return OperatorReply::Committed;
        }

        self.count("operator: drained");
        self.write_reply(number, OperatorReply::Drained);
        OperatorReply::Drained
    }

    /// Resends an old command, which must be refused because of its outdated generation. Favors
    /// commands that activate a key, because those would do the most harm.
    pub(super) async fn repeat_old_command(&mut self) {
        let activations: Vec<_> = self
            .sent
            .iter()
            .filter(|command| {
                matches!(
                    command,
                    OperatorCommand::Enable { .. } | OperatorCommand::Enroll(_)
                )
            })
            .cloned()
            .collect();
        let candidates = if activations.is_empty() || self.rng.chance(300) {
            &self.sent
        } else {
            &activations
        };

        let command = self.rng.choose(candidates).cloned();
        let machine = self.any_machine();
        if let Some(command) = command {
            self.count("operator: late duplicate");
            self.propose(machine, &command).await;
        }
    }

    /// Remembers a command, so that it can be sent again.
    pub(super) fn remember(&mut self, command: &OperatorCommand) {
        self.sent.push(command.clone());
    }

    /// Draws one of the membership changes that were sent earlier.
    pub(super) fn draw_old_change(&mut self) -> Option<OperatorCommand> {
        let changes: Vec<_> = self
            .sent
            .iter()
            .filter(|command| matches!(command, OperatorCommand::ChangeNodes { .. }))
            .cloned()
            .collect();
        self.rng.choose(&changes).cloned()
    }

    /// Makes one attempt to commit a command, without recording it in the history.
    pub(super) async fn propose(&self, machine: Machine, command: &OperatorCommand) -> Reply {
        let command = command.clone();
        let committed = self.run_on(machine, move |cluster| async move {
            cluster.propose(command, deadline_after(TIMEOUT)).await
        });

        match committed.await {
            Some(Ok(Committed {
                outcome: ApplyOutcome::Refused(refusal),
                ..
            })) => Reply::Refused(refusal),
            Some(Ok(committed)) => Reply::Committed(committed),
            None | Some(Err(CommitError::NotLeader { .. })) => Reply::Missing,
            Some(Err(_unknown)) => Reply::Unknown,
        }
    }

    /// Runs `work` on a node, like its admin socket. Returns `None` if the node is down or ends.
    pub(super) async fn run_on<T, F>(
        &self,
        machine: Machine,
        work: impl FnOnce(Cluster) -> F,
    ) -> Option<T>
    where
        F: Future<Output = T> + Send + 'static,
        T: Send + 'static,
    {
        let running = self.world.running(machine)?;
        let process = running.process;
        process.run(work(running.cluster)).await
    }

    pub(super) fn any_machine(&mut self) -> Machine {
        self.world.draw_machine(&mut self.rng)
    }

    pub(super) fn count(&self, name: &str) {
        self.world.coverage.count(name);
    }

    fn write_reply(&self, command: u64, reply: OperatorReply) {
        let event = Event::OperatorReplied { command, reply };
        self.world.history.write(event);
    }
}

pub(super) struct CommittedCommand {
    number: u64,
    machine: Machine,
    index: u64,
}
