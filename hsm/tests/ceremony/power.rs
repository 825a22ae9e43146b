//! Cuts the power right after a key was created, with the token on a `lossyfs` disk.

use hsm::NewKey;
use lossyfs::{Control, Mount, Options, Survival};
use tempfile::TempDir;
use tezos::{Curve, PublicKey, SecretKey};

use super::tokens::{PIN, Tokens, named};

struct Rig {
    tokens: Tokens,
    control: Control,
    // The field order ensures that the file system is unmounted before its directory is deleted.
    _mount: Mount,
    _dir: TempDir,
}

impl Rig {
    fn start() -> Self {
        test_kit::require_ok("FUSE", lossyfs::available());
        let dir = tempfile::tempdir().unwrap();
        let mount = Mount::start(dir.path(), Options::strict()).unwrap();
        let tokens = Tokens::in_dir(dir.path().join("tokens"));
        Self {
            tokens,
            control: mount.control(),
            _mount: mount,
            _dir: dir,
        }
    }

    /// Cuts the power. Only fsynced data remains.
    fn cut(&self) {
        self.control.cut_power();
        self.control.reboot(Survival::Drop, 1);
    }

    /// Returns the keys of a token that can sign.
    async fn keys(&self, label: &str) -> Vec<PublicKey> {
        let found = self.tokens.open(label).await.keys().await.unwrap();
        found
            .into_iter()
            .filter_map(|found| found.key.ok())
            .collect()
    }
}

/// A power cut after initializing a token, generating a key, and importing one.
#[tokio::test]
#[ignore = "needs SoftHSM and FUSE"]
async fn a_new_key_survives_an_immediate_power_cut() {
    let rig = Rig::start();
    rig.tokens.initialize("one").await.unwrap();
    rig.cut();

    let mut expected = Vec::new();
    for curve in [Curve::Ed25519, Curve::Secp256k1, Curve::P256] {
        let created: NewKey = {
            let mut token = rig.tokens.open("one").await;
            let name = named(&format!("generated {curve}"));
            token.generate(curve, &name, false).await.unwrap()
        };
        rig.cut();
        expected.push(created.public_key);

        let secret = SecretKey::generate(curve).unwrap();
        let imported: NewKey = {
            let mut token = rig.tokens.open("one").await;
            let name = named(&format!("imported {curve}"));
            token.import(&secret, &name).await.unwrap()
        };
        rig.cut();
        expected.push(imported.public_key);

        let surviving = rig.keys("one").await;
        assert_eq!(surviving.len(), expected.len());
        assert!(
            expected.iter().all(|key| surviving.contains(key)),
            "{curve}"
        );
    }
}

#[tokio::test]
#[ignore = "needs SoftHSM and FUSE"]
async fn a_copied_key_survives_an_immediate_power_cut() {
    let rig = Rig::start();
    rig.tokens.initialize("one").await.unwrap();
    rig.tokens.initialize("two").await.unwrap();

    let (source, copy) = {
        let mut sender = rig.tokens.open("one").await;
        let mut receiver = rig.tokens.open("two").await;
        let source = sender
            .generate(Curve::P256, &named("key"), true)
            .await
            .unwrap();
        let request = receiver.create_copy_request().await.unwrap();
        rig.cut();

        let mut sender = rig.tokens.open("one").await;
        let mut receiver = rig.tokens.open("two").await;
        let wrapped = sender.wrap_key(request, &named("key")).await.unwrap();
        let copy = receiver.unwrap_key(wrapped, &named("key")).await.unwrap();
        (source, copy)
    };
    rig.cut();

    assert_eq!(copy.public_key, source.public_key);
    assert_eq!(rig.keys("two").await, [copy.public_key]);
    assert_eq!(rig.keys("one").await, [source.public_key]);
}

/// This proves that the power cut works, and that fsyncing is needed.
#[tokio::test]
#[ignore = "needs SoftHSM and FUSE"]
async fn a_power_cut_loses_a_key_that_other_programs_made() {
    let rig = Rig::start();
    rig.tokens.initialize("one").await.unwrap();

    let launch = rig.tokens.launch();
    let created = test_kit::command("pkcs11-tool")
        .arg("--module")
        .arg(&rig.tokens.module)
        .args(["--token-label", "one", "--login", "--pin"])
        .arg(String::from_utf8_lossy(PIN).as_ref())
        .args([
            "--keypairgen",
            "--key-type",
            "EC:prime256v1",
            "--label",
            "key",
        ])
        .envs(&launch.set_env)
        .output()
        .unwrap();
    assert!(created.status.success(), "{created:?}");
    assert_eq!(rig.keys("one").await.len(), 1);

    rig.cut();
    assert_eq!(rig.keys("one").await, []);
}
