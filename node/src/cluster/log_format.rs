//! Upgrades the log format once every voter can read a newer one.
//!
//! A cluster can't be downgraded to a version that doesn't read its format. So the leader adopts
//! only the formats that 0.7.0 adopts too, and a newer one waits for a command that needs it.

use raft_store::replica::Replica;
use rules::command::{BAKERS_FORMAT, OperatorCommand};

use super::requests::after;
use super::{Cluster, Context};

impl Cluster {
    pub(crate) fn uses_format(&self, format: u16) -> bool {
        self.replica().is_some_and(|replica| replica.state().format >= format)
    }

    /// Returns whether `format` is in use, or every other member has reported that it can read it.
    pub(crate) fn supports_format(&self, format: u16) -> bool {
        if self.uses_format(format) {
            return true;
        }

        let view = self.0.context.view.borrow();
        let reads_format = |id: &u64| {
            let hello = view.peers.get(id).and_then(|peer| peer.hello.as_ref());
            Some(*id) == view.me || hello.is_some_and(|hello| hello.formats.contains(&format))
        };
        !view.members.is_empty() && view.members.keys().all(reads_format)
    }
}

pub(super) async fn agree_on_format(context: &Context, replica: &Replica) {
    let agreed = replica.state().format;
    let voters: Vec<_> = {
        let view = context.view.borrow();
        let formats = |id: &u64| {
            if Some(*id) == view.me {
                return (1..=BAKERS_FORMAT).collect();
            }
            let hello = view.peers.get(id).and_then(|peer| peer.hello.as_ref());
            hello.map(|hello| hello.formats.clone()).unwrap_or_default()
        };
        view.voters.iter().map(formats).collect()
    };
    if let Some(format) = next_format(agreed, &voters).filter(|format| *format <= BAKERS_FORMAT) {
        let deadline = after(context.times.deadline);
        match replica.propose(OperatorCommand::Format { format }, deadline).await {
            Ok(committed) => {
                tracing::info!(format, entry = %committed.entry, "the nodes use a new log format")
            }
            Err(error) => tracing::info!(format, %error, "the new log format is not committed yet"),
        }
    }
}

/// Returns the format to propose, if there is one above `agreed` that every voter can read.
/// `voters` has the formats of each voter. It has none of a voter that has sent no hello.
fn next_format(agreed: u16, voters: &[Vec<u16>]) -> Option<u16> {
    let new = voters.first()?.iter().filter(|format| **format > agreed);
    let common = new.filter(|format| voters.iter().all(|formats| formats.contains(format)));
    common.copied().max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_format_needs_every_voter() {
        let next = |agreed, voters: &[&[u16]]| {
            let voters: Vec<_> = voters.iter().map(|formats| formats.to_vec()).collect();
            next_format(agreed, &voters)
        };
        assert_eq!(next(1, &[&[1, 2], &[1, 2], &[1, 2]]), Some(2));
        assert_eq!(next(1, &[&[1, 2], &[1], &[1, 2]]), None);
        assert_eq!(next(1, &[&[1, 2, 3], &[2], &[1, 2]]), Some(2));
        assert_eq!(next(1, &[&[1, 2], &[], &[1, 2]]), None, "no hello yet");
        assert_eq!(next(2, &[&[1, 2], &[1, 2]]), None, "already agreed");
        assert_eq!(next(1, &[]), None);
    }
}
