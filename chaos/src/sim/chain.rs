//! The chain that the nodes' look-backs read, and each machine's view of it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use checker::history::Event;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use node::look_back::{Attesters, Chain};
use parking_lot::Mutex;
use tezos::{ChainId, Level, PublicKeyHash};
use tokio::time::{Instant, sleep};

use super::environment::Environment;
use super::network::Machine;
use super::plan::MAINNET;
use super::rng::{RngStream, SimRng};
use super::time::ms;

/// How long a request to a hung octez-node takes to fail: two polling intervals, as in production.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(200);

/// How a machine's octez-node behaves.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum ChainView {
    #[default]
    Healthy,
    Down,
    Hung,
    /// Each response takes this long.
    Slow(Duration),
    /// It is out of sync by this many levels.
    Behind(u32),
    /// It was started from a snapshot, and has nothing before this block.
    PrunedBefore(u32),
    /// A proxy sends half of the requests for a block to a node that is catching up.
    LaggingBackend,
    /// It serves its head, but no block with metadata.
    NoBlocks,
    /// Its access list refuses the requests for blocks.
    Refusing,
}

#[derive(Debug)]
pub struct SimChain(Mutex<State>);

#[derive(Debug)]
struct State {
    head: u32,
    attesters: BTreeMap<u32, Attesters>,
    views: BTreeMap<Machine, ChainView>,
    /// When each machine was first and last denied each block.
    denials: BTreeMap<(Machine, u32), (Instant, Instant)>,
    lost_blocks: BTreeSet<u32>,
    rng: SimRng,
}

impl SimChain {
    pub fn new(seed: u64, head: u32) -> Self {
        Self(Mutex::new(State {
            head,
            attesters: BTreeMap::new(),
            views: BTreeMap::new(),
            denials: BTreeMap::new(),
            lost_blocks: BTreeSet::new(),
            rng: SimRng::new(seed, RngStream::Chain, 0),
        }))
    }

    pub fn head(&self) -> u32 {
        self.0.lock().head
    }

    /// Bakes a block, and returns its level.
    pub fn advance(&self) -> u32 {
        let mut state = self.0.lock();
        state.head = state.head.saturating_add(1);
        state.head
    }

    /// Puts an attestation into the block after `level`.
    pub fn attest(&self, key: PublicKeyHash, level: u32) {
        let mut state = self.0.lock();
        state.attesters.entry(level).or_default().insert(key);
    }

    pub fn view(&self, machine: Machine) -> ChainView {
        let state = self.0.lock();
        state.views.get(&machine).copied().unwrap_or_default()
    }

    pub fn set_view(&self, machine: Machine, view: ChainView) {
        self.0.lock().views.insert(machine, view);
    }
}

impl State {
    /// Returns the blocks that a machine has now been denied for a minute, each of them only once.
    fn newly_lost_blocks(&mut self, machine: Machine, minute: Duration) -> Vec<u32> {
        self.denials
            .range((machine, 0)..=(machine, u32::MAX))
            .filter(|(_, (first, last))| last.duration_since(*first) >= minute)
            .map(|((_, block), _)| *block)
            .filter(|block| self.lost_blocks.insert(*block))
            .collect()
    }
}

/// One machine's connection to the chain.
#[derive(Debug)]
pub struct SimOctezNode {
    pub environment: Arc<Environment>,
    pub machine: Machine,
}

impl SimOctezNode {
    /// Waits for the response time, and returns the view that the response comes from.
    async fn request(&self) -> Result<ChainView, String> {
        let view = self.environment.chain.view(self.machine);
        if view == ChainView::Down {
            return Err("connection refused".to_owned());
        }
        if view == ChainView::Hung {
            sleep(REQUEST_TIMEOUT).await;
            return Err("timed out".to_owned());
        }

        if let ChainView::Slow(response_time) = view {
            sleep(response_time).await;
        }
        sleep(ms(1)).await;
        Ok(view)
    }

    fn head_in(&self, view: ChainView) -> u32 {
        let head = self.environment.chain.head();
        if let ChainView::Behind(levels) = view {
            return head.saturating_sub(levels);
        }
        head
    }

    fn serve(&self, view: ChainView, block: u32) -> Option<Attesters> {
        let Environment {
            chain,
            coverage,
            history,
            plan,
            ..
        } = &*self.environment;
        let head = self.head_in(view);
        let mut state = chain.0.lock();

        let is_denied_by_proxy = view == ChainView::LaggingBackend && state.rng.chance(500);
        if is_denied_by_proxy {
            coverage.count_once("look-back: a lagging backend denied a block");
        }
        let is_denied = is_denied_by_proxy
            || block > head
            || view == ChainView::NoBlocks
            || matches!(view, ChainView::PrunedBefore(oldest) if block < oldest);
        if is_denied {
            let now = Instant::now();
            let denial = state.denials.entry((self.machine, block));
            denial.or_insert((now, now)).1 = now;
        }

        // Evidence is lost only to a node that could replace it.
        if view != ChainView::NoBlocks {
            for block in state.newly_lost_blocks(self.machine, plan.times().minute()) {
                let level = block.saturating_sub(1).into();
                history.write(Event::EvidenceLost { level });
            }
        }

        let attesters = state.attesters.get(&block.saturating_sub(1));
        (!is_denied).then(|| attesters.cloned().unwrap_or_default())
    }
}

impl Chain for SimOctezNode {
    fn id(&self) -> ChainId {
        MAINNET
    }

    fn name(&self) -> String {
        "octez-node".to_owned()
    }

    fn was_current(&self) -> bool {
        !matches!(
            self.environment.chain.view(self.machine),
            ChainView::Down | ChainView::Hung | ChainView::Behind(_)
        )
    }

    fn is_current(&self) -> BoxFuture<'_, bool> {
        async { self.request().await.is_ok() && self.was_current() }.boxed()
    }

    fn head(&self) -> BoxFuture<'_, Result<Level, String>> {
        let respond = async {
            let head = self.head_in(self.request().await?);
            Level::new(head).ok_or_else(|| "the head is out of range".to_owned())
        };
        respond.boxed()
    }

    fn attesters_in(&self, block: u32) -> BoxFuture<'_, Result<Option<Attesters>, String>> {
        let respond = async move {
            let view = self.request().await?;
            if view == ChainView::Refusing {
                return Err("403 Forbidden".to_owned());
            }
            Ok(self.serve(view, block))
        };
        respond.boxed()
    }
}
