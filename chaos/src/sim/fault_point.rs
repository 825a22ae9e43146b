//! A simulated process, and the points at which a fault can interrupt it.
//!
//! A crash at a random time would rarely fall between two specific steps, such as signing and
//! replying. A fault can therefore be armed at any step that is observable from outside the
//! process.

use std::fmt;
use std::future::{Future, pending};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use raft_store::runtime::Process;
use tokio::sync::Notify;

/// A step at which a process can be killed, paused or lose power.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum FaultPoint {
    BeforeFsync,
    /// Reached only if the fsync succeeded.
    AfterFsync,
    SendingMessage,
    ReceivingMessage,
    /// Responding to a peer.
    SendingResponse,
    /// Voting for another node.
    SendingVote,
    BeforeSigning,
    AfterSigning,
    ReleasingSignature,
    ReplyingToBaker,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("the process has ended")]
pub struct ProcessEnded;

/// A node's process, from its start until it exits or crashes.
pub struct SimProcess {
    is_alive: AtomicBool,
    tasks: Process,
    ended: Notify,
    armed: Mutex<Option<ArmedFault>>,
}

struct ArmedFault {
    fault_point: FaultPoint,
    /// How many more times the process must reach the point.
    passes: u64,
    fault: Box<dyn FnOnce() + Send>,
}

impl SimProcess {
    pub fn new() -> Self {
        Self {
            is_alive: AtomicBool::new(true),
            tasks: Process::new(),
            ended: Notify::new(),
            armed: Mutex::default(),
        }
    }

    /// Returns the tasks of the process. They stop when it is paused or ended.
    pub const fn tasks(&self) -> &Process {
        &self.tasks
    }

    #[must_use]
    pub fn is_alive(&self) -> bool {
        self.is_alive.load(Ordering::Relaxed)
    }

    /// Ends the process immediately, like SIGKILL. Returns whether it was alive.
    pub fn kill(&self) -> bool {
        let was_alive = self.is_alive.swap(false, Ordering::Relaxed);
        self.tasks.kill();
        self.disarm();
        self.ended.notify_waiters();
        was_alive
    }

    /// Spawns `work` in the process and waits for it. Returns `None` if the process ends first.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let task = self.tasks.spawn(work);
        self.unless_ended(task).await.ok()?.ok()
    }

    /// Waits for `work`, unless the process ends first. The caller must run outside the process, or
    /// it would be stopped along with it.
    pub async fn unless_ended<T>(&self, work: impl Future<Output = T>) -> Result<T, ProcessEnded> {
        let mut ended = pin!(self.ended.notified());
        ended.as_mut().enable();
        if !self.is_alive() {
            return Err(ProcessEnded);
        }

        tokio::select! {
            biased;
            () = ended => Err(ProcessEnded),
            done = work => Ok(done),
        }
    }

    /// Runs `fault` when the process reaches `fault_point` for the `passes`-th time from now.
    /// Replaces an earlier fault.
    pub fn arm(&self, fault_point: FaultPoint, passes: u64, fault: impl FnOnce() + Send + 'static) {
        let armed = ArmedFault {
            fault_point,
            passes,
            fault: Box::new(fault),
        };
        *self.armed.lock() = Some(armed);
    }

    /// Cancels the armed fault, if any.
    pub fn disarm(&self) {
        *self.armed.lock() = None;
    }

    /// Reports that the process has reached a fault point, and triggers the armed fault if it's
    /// due.
    pub fn reach(&self, fault_point: FaultPoint) -> Result<(), ProcessEnded> {
        if !self.is_alive() {
            return Err(ProcessEnded);
        }

        if let Some(fault) = self.take_fault(fault_point) {
            fault();
        }
        if self.is_alive() {
            Ok(())
        } else {
            Err(ProcessEnded)
        }
    }

    /// Like [`Self::reach`], from inside the process. Never returns if the process has ended.
    pub async fn enter(&self, fault_point: FaultPoint) {
        if self.reach(fault_point) == Err(ProcessEnded) {
            pending::<()>().await;
        }
    }

    /// The caller runs the fault after the lock is released, because a crash calls
    /// [`Self::disarm`].
    fn take_fault(&self, fault_point: FaultPoint) -> Option<Box<dyn FnOnce() + Send>> {
        let mut armed = self.armed.lock();
        let waiting = armed
            .as_mut()
            .filter(|waiting| waiting.fault_point == fault_point)?;
        waiting.passes = waiting.passes.saturating_sub(1);
        if waiting.passes > 0 {
            return None;
        }
        armed.take().map(|armed| armed.fault)
    }
}

impl Default for SimProcess {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for SimProcess {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("SimProcess")
            .field("alive", &self.is_alive())
            .finish_non_exhaustive()
    }
}

impl FaultPoint {
    pub const ALL: [Self; 10] = [
        Self::BeforeFsync,
        Self::AfterFsync,
        Self::SendingMessage,
        Self::ReceivingMessage,
        Self::SendingResponse,
        Self::SendingVote,
        Self::BeforeSigning,
        Self::AfterSigning,
        Self::ReleasingSignature,
        Self::ReplyingToBaker,
    ];

    /// Returns the coverage key.
    pub const fn name(self) -> &'static str {
        match self {
            Self::BeforeFsync => "fault point: before fsync",
            Self::AfterFsync => "fault point: after fsync",
            Self::SendingMessage => "fault point: sending a message",
            Self::ReceivingMessage => "fault point: receiving a message",
            Self::SendingResponse => "fault point: sending a response",
            Self::SendingVote => "fault point: sending a vote",
            Self::BeforeSigning => "fault point: before signing",
            Self::AfterSigning => "fault point: after signing",
            Self::ReleasingSignature => "fault point: releasing a signature",
            Self::ReplyingToBaker => "fault point: replying to the baker",
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn an_ended_process_passes_no_fault_point() {
        let process = SimProcess::new();
        assert_eq!(process.reach(FaultPoint::ReplyingToBaker), Ok(()));
        assert!(process.kill());
        assert!(!process.kill());
        assert_eq!(
            process.reach(FaultPoint::ReplyingToBaker),
            Err(ProcessEnded)
        );
    }

    #[test]
    fn an_armed_fault_hits_once_at_the_chosen_pass() {
        let process = Arc::new(SimProcess::new());
        let hit = Arc::clone(&process);
        process.arm(FaultPoint::AfterSigning, 2, move || {
            hit.kill();
        });
        assert_eq!(process.reach(FaultPoint::AfterSigning), Ok(()));
        assert_eq!(process.reach(FaultPoint::BeforeSigning), Ok(()));
        assert_eq!(process.reach(FaultPoint::AfterSigning), Err(ProcessEnded));
    }
}
