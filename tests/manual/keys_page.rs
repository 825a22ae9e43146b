//! Runs the commands in `docs/setups/tpm.md` and `docs/setups/hsm.md` on a machine with the real
//! systemd unit and a software TPM.

use tezos::{Curve, PublicKey, SecretKey};

use crate::support::machine::Machine;
use crate::support::manual::block_after;
use crate::support::world::{CHAIN, attestation, level_round, quoted};

const NODE_TOML: &str = r#"
data_dir = "/var/lib/quorate"
data_dir_survives_reboots = true
peers.listen = "127.0.0.1:7101"
[[keystore]]
backend = "file"
password_file = "/etc/quorate/password"
"#;

/// A container has no `/dev/tpmrm0`, so the TPM is reached through a resource manager on D-Bus.
/// Like the device, it is restricted to the `tss` group.
const INSTALL: &str = r#"
install -d -o quorate -g quorate -m 700 /volumes/data /var/lib/quorate
mount --bind /volumes/data /var/lib/quorate
echo secret | install -o quorate -m 600 /dev/stdin /etc/quorate/password
mkdir /tpm
systemd-run -q -p Type=forking swtpm socket --daemon --tpm2 --tpmstate dir=/tpm --server port=2321 --ctrl type=tcp,port=2322 \
	--flags not-need-init,startup-clear
systemctl start dbus tpm2-abrmd
"#;
const RESOURCE_MANAGER_UNIT: &str = "[Service]\nType=dbus\nBusName=com.intel.tss2.Tabrmd\nUser=tss\nExecStart=tpm2-abrmd --tcti=swtpm:host=127.0.0.1\n";
const DEVICE: &str = "SYSTEMD_TPM2_DEVICE=tabrmd:bus_type=system";

/// Mocks the commands that need a network or a person: installing packages and typing a PIN.
const SHELL: &str = r#"
apt-get() { shift 2; dpkg -s "$@" >/dev/null; }
systemd-ask-password() { echo "typed-${#1}"; }
"#;

fn step(marker: &str) -> &'static str {
    block_after(
        concat!(
            include_str!("../../docs/setups/tpm.md"),
            include_str!("../../docs/setups/hsm.md"),
            include_str!("../../docs/setups/key-storage.md")
        ),
        marker,
    )
}

async fn installed_machine() -> Machine {
    let mut machine = Machine::new(NODE_TOML);
    machine.write("shell", &format!("{SHELL}export {DEVICE}"));
    machine.write("etc/machine-id", &format!("{:032}\n", 1));
    machine.write(
        "etc/systemd/system.conf",
        &format!("[Manager]\nManagerEnvironment={DEVICE}\n"),
    );
    machine.write(
        "etc/systemd/system/tpm2-abrmd.service",
        RESOURCE_MANAGER_UNIT,
    );

    machine.boot("basic.target").await;
    machine.run(INSTALL);
    let member = machine.run("quorate init && systemctl start quorate");
    machine
        .quorate(&format!("cluster bootstrap --single {member}"))
        .await;
    machine
}

impl Machine {
    /// Pastes a new secret key into a command.
    fn store_new_key(&self, curve: Curve, command: &str) {
        let secret = SecretKey::generate(curve).unwrap().reveal();
        self.paste(&format!("echo {} | {command}", *secret));
    }

    /// Asserts that the node has `count` keys, and that each of them signs after a restart.
    async fn assert_keys_sign(&self, count: usize) {
        let keys = self.paste("quorate key list --json | grep -oE '(ed|sp|p2|BL)pk[[:alnum:]]{50,}' | sort -u | xargs");
        assert_eq!(keys.split(' ').count(), count, "{keys}");

        self.quorate(&format!("key enroll {keys} --chain {CHAIN}=1 --yes"))
            .await;
        self.paste("systemctl restart quorate");
        self.quorate("key check").await;

        for key in keys.split(' ').map(|key| key.parse::<PublicKey>().unwrap()) {
            let message = quoted(&attestation(&key, level_round(1, 0), 0));
            let hash = key.hash();
            self.paste(&format!(
                "curl -s --fail-with-body --retry 5 --json '{message}' 127.0.0.1:6732/keys/{hash}"
            ));
        }
    }
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn key_files_are_locked_to_the_tpm_r32() {
    let machine = installed_machine().await;
    machine.store_new_key(Curve::Bls12_381, "quorate key import");
    let create = step("## 1. Create the password");
    let reencrypt = step("## 2. Re-encrypt");

    // Without a TPM, nothing changes.
    machine.assert_fails(
        &format!("(unset SYSTEMD_TPM2_DEVICE\n{create}{reencrypt})"),
        "/dev/tpmrm0",
    );
    machine.paste("systemctl is-active quorate");

    // The steps can be run again after a failure partway through.
    machine.paste(create);
    machine
        .try_paste(&reencrypt.replace("systemctl daemon-reload", "false"))
        .unwrap_err();
    machine.paste(&[create, reencrypt, step("## 3. Delete")].concat());

    machine.store_new_key(Curve::Ed25519, "quorate key import");
    machine.assert_keys_sign(2).await;
    machine.assert_fails("runuser -u quorate -- quorate key generate p256", "as root");

    // Once the TPM is cleared, nothing on the disk can decrypt the keys.
    machine.paste("test ! -e /etc/quorate/password && tpm2_clear");
    machine.assert_fails("quorate key generate p256", "cannot read the credential");
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn the_old_password_is_kept_until_every_key_has_the_new_one() {
    let machine = installed_machine().await;
    for curve in [Curve::Ed25519, Curve::Bls12_381] {
        machine.store_new_key(curve, "quorate key import");
    }
    let [replace, reencrypt, delete] = [
        "Save the old password",
        "Re-encrypt every key",
        "Delete the old password last",
    ]
    .map(step);
    let old = machine.paste("cat /etc/quorate/password");

    machine.paste(replace);
    machine.try_paste(replace).unwrap_err();
    machine.try_paste(delete).unwrap_err();
    assert_eq!(machine.paste("cat /etc/quorate/password.old"), old);

    machine.paste(&[reencrypt, reencrypt, delete].concat());
    machine.paste("test ! -e /etc/quorate/password.old");
    assert_ne!(machine.paste("cat /etc/quorate/password"), old);
    machine.assert_keys_sign(2).await;
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn a_tpm_seals_a_tz4_key_and_signs_with_tz3_keys() {
    let machine = installed_machine().await;
    for marker in [
        "## 1. Store the PIN",
        "**For a TPM",
        "## 3. Create a token",
        "## 4. Add",
    ] {
        machine.paste(step(marker));
    }

    machine.store_new_key(Curve::Bls12_381, step("## Seal"));
    machine
        .paste("grep rsa-oaep /var/lib/quorate/sealed/* && quorate key generate p256 --keystore 2");
    machine.paste("openssl ecparam -genkey -noout -name prime256v1 -out $HSM/key.pem");
    machine.paste(step("## Import a tz3"));

    machine.assert_keys_sign(3).await;
}

#[tokio::test]
#[ignore = "needs root and systemd-nspawn"]
async fn every_documented_way_to_store_a_key_in_an_hsm_works() {
    let machine = installed_machine().await;
    for marker in [
        "## 1. Store the PIN",
        "**For SoftHSM",
        "## 3. Create a token",
        "## 4. Add",
        "## 1. Generate",
    ] {
        machine.paste(step(marker));
    }
    machine.store_new_key(Curve::Bls12_381, step("## Seal"));
    machine.store_new_key(Curve::Ed25519, step("## Import a tz1"));

    // A second token takes the place of the other machine.
    machine.paste(
        "as_node softhsm2-util --init-token --free --label other --so-pin 1234 --pin $(cat $HSM/pin) &&
        sed 's/^token = .*/token = \"other\"/' /etc/quorate/node.toml >/other.toml",
    );

    let output =
        machine.paste("quorate -c /other.toml key copy request --keystore 2 >request.json");
    let fingerprint = output
        .lines()
        .find_map(|line| line.strip_prefix("fingerprint "))
        .unwrap();
    machine.paste(&format!(
        "quorate key copy send $KEY --keystore 2 --fingerprint {fingerprint} <request.json >wrapped.json &&
        quorate -c /other.toml key copy receive $KEY --keystore 2 <wrapped.json"
    ));
    machine.paste(step("## 2. Lock"));

    // Running this step again must not wipe the token.
    machine.paste(step("## 3. Create a token"));

    // systemd makes a new copy of a credential at each start, but the node must still remember that
    // this PIN has worked.
    machine.paste(
        "echo LoadCredential=pin:$HSM/pin >>/etc/systemd/system/quorate.service.d/hsm.conf && systemctl daemon-reload &&
        sed -i 's/^pin_file.*/pin_credential = \"pin\"/' /etc/quorate/node.toml",
    );
    machine.assert_keys_sign(3).await;
    assert_eq!(
        machine.paste("ls /var/lib/quorate/rejected-pins/*.worked | wc -l"),
        "2",
        "one for each token"
    );
}
