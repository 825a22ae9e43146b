//! Commands and the status page tell the operator what to do next.

use std::fs;

use test_kit::octez_node::MockOctezNode;
use test_kit::wait_for;
use tezos::{Curve, PublicKey};

use crate::support::new_node::NewNode;
use crate::support::raw;
use crate::support::world::{CHAIN, PATIENCE, World, attestation, level_round, post};

/// Creates a key that only node 1 has, and enrolls it. Returns its hash, and what was printed.
async fn enroll_new_key(world: &World, first_level: u32) -> (String, String) {
    let generated = world.quorate(1, &["key", "generate", "secp256k1"]).await;
    let (hash, public_key) = generated.split_once("  ").unwrap();
    let chain = format!("{CHAIN}={first_level}");
    let enroll = ["key", "enroll", public_key, "--chain", &chain, "--yes"];
    (hash.to_owned(), world.quorate(1, &enroll).await)
}

/// Asserts that `key check` prints all of `texts`, and returns whether it succeeded.
async fn run_key_check(world: &World, id: u64, texts: &[&str]) -> bool {
    let (passed, output) = world.run_command(id, &["key", "check"]).await;
    for text in texts {
        assert!(output.contains(text), "{text:?} is missing:\n{output}");
    }
    passed
}

#[tokio::test]
async fn key_check_reflects_the_latest_committed_change() {
    let mut world = World::of(&[Curve::Ed25519]).await;
    let (hash, enrolled) = enroll_new_key(&world, 1).await;
    let missing = [
        "n1  can sign\n  n2  cannot sign\n  n3  cannot sign",
        "`quorate key send` on n1, or `quorate key import` on n3",
    ];
    for text in missing {
        assert!(enrolled.contains(text), "{text:?} is missing:\n{enrolled}");
    }
    assert!(!run_key_check(&world, 3, &missing).await);

    let file = world
        .node(1)
        .data_dir()
        .join(format!("keys/{hash}.key"))
        .display()
        .to_string();
    for id in [2, 3] {
        let import = ["key", "import", "--file", &file];
        world.quorate(id, &import).await;
    }

    let complete = format!("{hash}\n  n1  can sign\n  n2  can sign\n  n3  can sign");
    let octez_node = MockOctezNode::start(CHAIN, 100);
    let head = octez_node.head();
    for id in [2, 3, 2, 3] {
        let disable = ["key", "disable", &hash, "--yes"];
        world.quorate(1, &disable).await;
        let (_, output) = world.run_command(id, &["key", "check"]).await;
        assert!(!output.contains(&hash), "{output}");

        let enable = ["key", "enable", &hash, "--head", &head, "--yes"];
        world.quorate(1, &enable).await;
        assert!(run_key_check(&world, id, &[&complete]).await);
    }

    restart(&mut world, 3).await;
    assert!(run_key_check(&world, 3, &[&complete]).await);

    // Without a quorum, the node can't know whether its state is current.
    let config = world.node(3).config();
    let text = fs::read_to_string(&config).unwrap();
    let short = format!("times.operator_deadline_ms = 1500\n{text}");
    fs::write(&config, short).unwrap();
    world.kill(1);
    world.kill(2);
    restart(&mut world, 3).await;
    assert!(!run_key_check(&world, 3, &["no quorum"]).await);
}

/// Restarts a node and waits for its admin socket, but not for it to catch up.
async fn restart(world: &mut World, id: u64) {
    world.kill(id);
    world.start(id);

    let poll = || async {
        world
            .cluster
            .status(id)
            .await
            .map_err(|error| error.to_string())
    };
    wait_for("the node to take commands", PATIENCE, poll)
        .await
        .unwrap();
}

async fn status(world: &World, id: u64) -> String {
    world.quorate(id, &["cluster", "status"]).await
}

/// Returns the page of a node as HTML.
async fn page(world: &World, id: u64) -> String {
    let port = world.node(id).ports().ops;
    raw::exchange(port, &raw::get("/")).await.body
}

/// Sends a request as a load balancer does, and returns the error message.
async fn refused_behind_balancer(
    world: &World,
    id: u64,
    key: &PublicKey,
    message: &[u8],
) -> String {
    let request = String::from_utf8(post(key, message)).unwrap().replacen(
        "host:",
        "x-forwarded-for: 10.0.0.7\r\nhost:",
        1,
    );

    let response = raw::exchange(world.port(id), request.as_bytes()).await;
    assert_eq!(response.status, 409, "{response:?}");
    response.message()
}

#[tokio::test]
async fn status_and_page_say_whether_the_baker_gets_signatures() {
    let world = World::of(&[Curve::Ed25519]).await;
    let key = world.key(Curve::Ed25519);
    let hash = key.hash().to_string();

    let title = "Ready to sign, and waiting for your baker";
    let new = status(&world, 1).await;
    assert!(new.starts_with(title), "{new}");
    assert!(new.ends_with("Fault tolerance: 1 node."), "{new}");
    assert!(page(&world, 1).await.contains(title));

    // Another baker uses the same key, through a follower.
    let follower = world.followers().await[0];
    let message = |baker| attestation(&key, level_round(1, 0), baker);
    world
        .sign_with_retry(&[follower], &key, &message(1))
        .await
        .signature();
    let client = "10.0.0.7 (reported by the load balancer";
    let text = refused_behind_balancer(&world, follower, &key, &message(2)).await;
    for part in [hash.as_str(), client] {
        assert!(text.contains(part), "{part:?} is missing: {text}");
    }

    // The other follower reports the conflict too.
    let other = world.followers().await[1];
    let poll = || async {
        let output = status(&world, other).await;
        if output.contains(client) {
            Ok(output)
        } else {
            Err(output)
        }
    };
    let shown = wait_for("the conflict", PATIENCE, poll).await.unwrap();
    let html = page(&world, other).await;
    assert!(
        shown.starts_with("Your baker needs your attention: Quorate refused to double sign"),
        "{shown}"
    );

    let log = fs::read_to_string(world.node(follower).log()).unwrap();
    let logged = log.lines().find(|line| line.contains("10.0.0.7"));
    assert!(logged.is_some_and(|line| line.contains(&hash)), "{log}");

    let conflict = format!("already signed with different data for key {hash}");
    for text in [shown, html] {
        for part in [client, &conflict] {
            assert!(text.contains(part), "{part:?} is missing:\n{text}");
        }
    }

    let (pending, _) = enroll_new_key(&world, 101).await;
    let shown = status(&world, 1).await;
    assert!(
        shown.contains(&format!(
            "{pending}  starts signing at level 101, in about "
        )),
        "{shown}"
    );

    for key in [&pending, &hash] {
        world.quorate(1, &["key", "disable", key, "--yes"]).await;
    }
    // An enabled key that the baker doesn't use must not hide the disabled one.
    enroll_new_key(&world, 1).await;
    let disabled = status(&world, 1).await;
    assert!(
        disabled.contains(&format!(
            "{hash} is disabled.\n   If no other signer has it, run:"
        )),
        "{disabled}"
    );
    assert!(
        page(&world, 1)
            .await
            .contains(&format!("<pre>quorate key enable {hash}</pre>"))
    );
}

#[tokio::test]
async fn a_replacement_lists_the_remaining_steps() {
    let mut world = World::of(&[Curve::Ed25519]).await;
    world.kill(3);
    let member = world.cluster.status(1).await.unwrap().facts.member;
    let no_keys = world.dir().join("no-keys");
    fs::create_dir(&no_keys).unwrap();
    let new = NewNode::start(4, world.dir(), &no_keys, &[member]).await;

    let replace = ["cluster", "replace", "3", &new.member, "--yes"];
    let output = world.quorate(1, &replace).await;

    let signer = world.port(1);
    let ops = world.node(1).ports().ops;
    for text in [
        &format!("server n4 127.0.0.1:{signer} check port {ops}"),
        &format!("\"127.0.0.1:{ops}\", \"127.0.0.1:{ops}\", \"127.0.0.1:{ops}\""),
        "`quorate key import` on n4",
    ] {
        assert!(output.contains(text), "{text:?} is missing:\n{output}");
    }
    assert!(output.ends_with("Fault tolerance: 1 node."), "{output}");
}

#[tokio::test]
async fn a_new_node_that_does_not_know_the_cluster_is_told_how_to_join() {
    let mut world = World::of(&[Curve::Ed25519]).await;
    world.kill(3);
    let keys = world.node(1).data_dir().join("keys");
    let mut new = NewNode::start(4, world.dir(), &keys, &[]).await;

    let replace = ["cluster", "replace", "3", &new.member, "--yes"];
    let poll = || async {
        let status = status(&world, 1).await;
        let join = status.split('`').find(|part| part.contains(" --again "));
        join.map(str::to_owned).ok_or(status)
    };
    let join = tokio::select! {
        early = world.quorate(1, &replace) => panic!("{early}"),
        join = wait_for("the next command", PATIENCE, poll) => join.unwrap(),
    };

    new.process.kill().unwrap();
    let args: Vec<_> = join.split(' ').skip(1).collect();
    let member = new.process.run(&args).await.unwrap();
    new.process.start().unwrap();

    let replace = ["cluster", "replace", "4", &member, "--yes"];
    let output = world.quorate(1, &replace).await;
    assert!(output.ends_with("Fault tolerance: 1 node."), "{output}");
}
