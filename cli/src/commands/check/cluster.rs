//! The checks of the cluster, and its comparison with the chain.

use std::time::Duration;

use futures_util::future::join_all;
use node::admin::{ExportedKey, Outlook, Status, duration};
use node::cluster::Verdict;
use node::config::Config;
use node::exit::ExitError;
use node::octez_node::OctezNode;
use node::peers::invitation::firewall;
use tezos::{ChainId, PublicKeyHash};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::findings::{Cost, Findings};
use crate::commands::key::enroll::voting_command;
use crate::commands::key::old_signer;
use crate::local::AdminClient;
use crate::local::machine::Machine;

/// A refused request matters for so many seconds, and a backup is good for so many.
const REFUSED_S: u64 = 300;
const BACKUP_S: u64 = 2 * 86_400;

pub(super) async fn look(findings: &mut Findings, machine: &Machine, status: &Status) -> Result<(), ExitError> {
    let (config, node) = (machine.config()?, machine.node()?);
    findings.add("this node is in a cluster", Cost::RewardsNow, outside(status));
    if status.me.is_none() {
        return Ok(());
    }
    if status.rival_instead().is_some() {
        // Any other advice would keep this cluster going.
        findings.add("", Cost::Stake, [status.signing.to_string()]);
        return Ok(());
    }
    findings.add("no other cluster has shown your keys", Cost::Stake, status.rival_warnings());
    let all = node.watermarks().await?.keys;
    let enabled: Vec<_> = all.iter().filter(|key| key.enrolled.enabled).collect();
    let hashes: Vec<_> = enabled.iter().map(|key| key.public_key_hash).collect();
    if let Some(chain) = &config.octez_node {
        let compared = async {
            let (id, _) = chain.head().await?;
            if let Some(baker) = config.baker {
                bakers_keys(findings, (chain, id), baker, (&all, status)).await?;
            }
            other_signers(findings, (chain, id), &node, &hashes).await
        };
        let failed = compared.await.err().map(|error| format!("Nothing compares your keys with the chain: {error}"));
        findings.add("the octez-node answers, and is synced", Cost::RewardsLater, failed);
    } else {
        let unknown = "This node cannot compare your keys with the chain. Run:\n  quorate setup --octez-node ADDRESS";
        findings.add("", Cost::Little, [unknown.to_owned()]);
    }
    if let Ok(reports) = node.keys().await {
        let old = old_signer::check_off(&[], &hashes, &reports).await.err();
        findings.add(
            "no other signer answers on this machine",
            Cost::Stake,
            old.and_then(|error| error.what.lines().next().map(str::to_owned)),
        );
    }
    signing(findings, status, &enabled);
    nodes(findings, status, config.octez_node.is_some());
    // Nodes that were set up by hand may each have other ports.
    if config.baker.is_some() {
        findings.add("the ports of the other nodes are open", Cost::RewardsLater, closed_ports(&config, status).await);
    }
    votes(findings, &enabled);
    backups(findings, machine, status);
    Ok(())
}

/// Says what to do if the node is in no cluster.
fn outside(status: &Status) -> Option<String> {
    status.me.is_none().then(|| match (status.joining, status.rivals.first()) {
        (true, _) => {
            "This node waits to be added. On the machine that has invited it, run:\n  quorate invite".to_owned()
        }
        (false, Some(rival)) => format!("This node is in no cluster, and {rival}."),
        (false, None) => "This node is in no cluster. If it is your first, run:\n  quorate setup".to_owned(),
    })
}

fn votes(findings: &mut Findings, enabled: &[&ExportedKey]) {
    let votes = enabled.iter().filter_map(|key| {
        voting_command(key.public_key_hash, key.enrolled.policy.role, &key.enrolled.policy.operations)
    });
    findings.add(
        "no key is kept from voting",
        Cost::Little,
        votes.map(|command| format!("Your baker cannot vote. To allow that and staking, run here:\n  {command}")),
    );
}

fn backups(findings: &mut Findings, machine: &Machine, status: &Status) {
    let back_up =
        if machine.is_service() { "systemctl start quorate-backup" } else { "quorate watermarks export --out DIR" };
    let old = status.backup_age_s.is_none_or(|age_s| age_s > BACKUP_S);
    findings.add(
        "there is a recent backup",
        Cost::Little,
        old.then(|| format!("There is no recent backup for the day when all nodes are lost. Run:\n  {back_up}")),
    );
}

fn signing(findings: &mut Findings, status: &Status, keys: &[&ExportedKey]) {
    let signing = &status.signing;
    let signed = keys.iter().flat_map(|key| &key.enrolled.watermarks).filter(|watermark| !watermark.closed);
    let last = signing.last_signature_s.zip(signed.map(|watermark| watermark.level).max());
    let waits = signing.outlook != Outlook::Bad && signing.reason.contains("signs from level");
    findings.title = match last {
        Some((age_s, level)) => {
            Some(format!("Your baker gets signatures. The last one was {} ago, for level {level}.", duration(age_s)))
        }
        None => waits.then(|| signing.to_string()),
    };
    let is_fine = waits || last.is_some() && !signing.title.contains("not with every key");
    let cost = match status.stake_at_risk() {
        Some(_) => Cost::Stake,
        None => Cost::RewardsNow,
    };
    findings.add("no key is left without signatures", cost, (!is_fine).then(|| signing.to_string()));
    let refused = status.unsigned.iter().filter(|request| {
        request.age_s < REFUSED_S
            && !["below_first_level", "lost_cluster_signs"].contains(&&*request.reason)
            && request.text != signing.reason
    });
    findings.add(
        "this node has refused no request lately",
        Cost::RewardsNow,
        refused.map(|request| format!("A request got no signature {request}")),
    );
}

/// If this node `watches` the chain, the leader should too.
fn nodes(findings: &mut Findings, status: &Status, watches: bool) {
    let rivals = status.rival_warnings();
    let old: Vec<_> = status.old_nodes.iter().map(|node| node.warning()).collect();
    let single = (status.nodes.len() == 1).then(|| {
        format!(
            "If {} fails, your baker gets no signature. For two more machines, run:\n  quorate invite",
            status.own_name()
        )
    });
    let next = if status.may_fail.is_some() { "invite" } else { "setup" };
    let silent = status.nodes.iter().filter(|node| node.role == "unknown").map(|node| {
        let why = node.error.as_deref().unwrap_or("no connection");
        format!("{} does not answer ({why}).\nRun `quorate check` there. If it is lost for good, run here:\n  quorate {next}", node.describe())
    });
    findings.add("three or more nodes answer", Cost::RewardsLater, silent.chain(single));
    let lacking = status.nodes.iter().filter(|node| node.role != "unknown" && node.can_sign.values().any(|can| !can)).map(|node| {
        format!("{} cannot sign with every key; `quorate key check` says why.\nIf it lacks a key that is not shared, run on a node that has it:\n  quorate key send", node.name)
    });
    findings.add("these nodes can sign with every key", Cost::RewardsLater, lacking);
    let blind = status.not_watched.iter().filter(|_| watches);
    let blind = blind.map(|why| format!("Nothing looks for another signer with your keys: {why}"));
    findings.add("", Cost::RewardsLater, blind);
    // The findings above say these in other words.
    let said =
        ["no recent hello", "does not respond;", "keys; run `quorate key check`", "no backup yet", "no leader, so"];
    let others = status.warnings.iter().cloned().chain(status.advice());
    let others = others
        .filter(|text| !old.contains(text) && !rivals.contains(text) && !said.iter().any(|words| text.contains(words)));
    let others = others.map(|text| match text.split_once("; there, run `") {
        Some((problem, commands)) => {
            format!("{problem}. There, run:\n  {}", commands.trim_end_matches('`').replace(" && ", "\n  "))
        }
        None => text,
    });
    findings.add(
        "no warning about load balancers, clocks, certificates, disks, power or versions",
        Cost::RewardsLater,
        others,
    );
    findings.add("no node of a lost cluster is missing", Cost::Stake, old);
}

async fn closed_ports(config: &Config, status: &Status) -> Vec<String> {
    let others = status.nodes.iter().filter(|node| node.role != "unknown" && status.me != Some(node.id));
    let hosts = others.filter_map(|node| node.address.rsplit_once(':'));
    let addresses = hosts
        .flat_map(|(host, _)| [config.signer.listen, config.ops_listen].map(|own| format!("{host}:{}", own.port())));
    let tried = addresses.map(async |address| {
        let error = async { timeout(Duration::from_secs(3), TcpStream::connect(&address)).await? }.await.err()?;
        Some(format!(
            "Your baker may be locked out too: {}",
            firewall("this machine", &config.peers_address, &address, &error.to_string())
        ))
    });
    join_all(tried).await.into_iter().flatten().collect()
}

async fn bakers_keys(
    findings: &mut Findings,
    (chain, id): (&OctezNode, ChainId),
    baker: PublicKeyHash,
    (enrolled, status): (&[ExportedKey], &Status),
) -> Result<(), ExitError> {
    let (mut now, mut later) = (Vec::new(), Vec::new());
    for key in chain.keys_of(baker).await? {
        let hash = key.hash;
        let mut rivals = status.rivals.iter();
        let rival = rivals.find(|it| it.key == hash && it.verdict <= Verdict::Elsewhere);
        let next = match enrolled.iter().find(|key| key.public_key_hash == hash).map(|key| &key.enrolled) {
            _ if let Some(rival) = rival => format!("is not enabled here: {rival}."),
            None => "is not enrolled. Run here:\n  quorate key add".to_owned(),
            Some(policy) if !policy.enabled => {
                format!("is disabled. If no other signer has it, run:\n  quorate key enable {hash}")
            }
            Some(policy) if policy.policy.chains.first_level(id).is_none() => {
                format!("may not sign on {id}. Run:\n  quorate key edit {hash} --chain {id}=LEVEL")
            }
            Some(_) => continue,
        };
        match key.pending {
            None => now.push(format!("Your baker needs {hash}, which {next}")),
            Some(cycle) => later.push(format!("From cycle {cycle} on, your baker needs {hash}, which {next}")),
        }
    }
    findings.add("the active keys of your baker are enrolled", Cost::RewardsNow, now);
    findings.add("its keys for the next cycles are enrolled", Cost::RewardsLater, later);
    Ok(())
}

/// Looks for an attestation above the high watermarks (R24). These are read after the chain, and confirmed by a
/// majority, so an own signature is never above them.
async fn other_signers(
    findings: &mut Findings,
    (chain, id): (&OctezNode, ChainId),
    node: &AdminClient,
    keys: &[PublicKeyHash],
) -> Result<(), ExitError> {
    let mut problems = Vec::new();
    for hash in keys {
        let Some(level) = chain.last_attested(&[*hash]).await? else {
            continue;
        };
        let own = node.watermarks().await?;
        if !own.confirmed {
            return Ok(());
        }
        let mut watermarks =
            own.keys.iter().filter(|key| key.public_key_hash == *hash).flat_map(|key| &key.enrolled.watermarks);
        if !watermarks.any(|watermark| watermark.chain == id && watermark.level >= level) {
            problems.push(format!(
                "You can get slashed: another signer has attested level {level} with\n{hash}. Unless you have just stopped it, run here now:\n  quorate key disable {hash}"
            ));
        }
    }
    findings.add("the last minute of the chain shows no other signer", Cost::Stake, problems);
    Ok(())
}
