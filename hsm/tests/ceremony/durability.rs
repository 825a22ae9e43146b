//! Fsyncing the files of SoftHSM.

use std::collections::BTreeSet;
use std::path::PathBuf;

use hsm::parent::{Ceremony, softhsm_files};
use tezos::Curve;

use super::tokens::{Tokens, named};

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn all_files_and_directories_of_a_token_are_fsynced() {
    let tokens = Tokens::new();
    let mut token = tokens.create("one").await;
    token
        .generate(Curve::P256, &named("a"), false)
        .await
        .unwrap();

    let (files, dirs): (Vec<PathBuf>, Vec<PathBuf>) = softhsm_files(&tokens.dir(), token.token())
        .unwrap()
        .into_iter()
        .partition(|path| path.is_file());

    // There is only one token, so all files belong to it.
    let expected: BTreeSet<PathBuf> = tokens.files().into_iter().collect();
    assert!(
        expected.len() >= 4,
        "two objects, the token, its lock: {expected:?}"
    );
    assert_eq!(files.into_iter().collect::<BTreeSet<_>>(), expected);

    let token_dir = expected.first().unwrap().parent().unwrap();
    let chain: Vec<PathBuf> = token_dir.ancestors().map(PathBuf::from).collect();
    assert!(
        chain.starts_with(&dirs) && dirs.contains(&tokens.dir()),
        "{dirs:?}"
    );
}

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn only_the_files_of_one_token_are_fsynced() {
    let tokens = Tokens::new();
    let mut token = tokens.initialize("one").await.unwrap();
    let other = tokens.initialize("two").await.unwrap();

    let first = softhsm_files(&tokens.dir(), &token).unwrap();
    let second = softhsm_files(&tokens.dir(), &other).unwrap();
    let mut files = first.iter().filter(|path| path.is_file());
    assert!(files.all(|file| !second.contains(file)));

    token.serial = "0123456789abcdef".to_owned();
    let error = softhsm_files(&tokens.dir(), &token).unwrap_err();
    assert!(error.to_string().contains("0123456789abcdef"), "{error}");
}

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn a_key_that_cannot_be_fsynced_is_an_error() {
    let tokens = Tokens::new();
    let mut token: Ceremony = tokens.create("one").await;
    let mut config = tokens.config("one");

    // Set the variable in a wrapper script, so that the module finds its files but we don't.
    let configuration = config.launch.set_env.remove("SOFTHSM2_CONF").unwrap();
    let child = config.launch.program.display();
    let script = format!("SOFTHSM2_CONF='{configuration}' exec '{child}'");
    config.launch.program = "/bin/sh".into();
    config.launch.arguments = vec!["-c".into(), script.into()];
    let mut blind = tokens.open_with(config).await;

    let created = blind.generate(Curve::P256, &named("a"), false).await;
    let error = created.unwrap_err();
    assert!(error.message.contains("lost in a power cut"), "{error}");

    assert!(
        token
            .generate(Curve::P256, &named("b"), false)
            .await
            .is_ok()
    );
}
