//! Tests which signatures reach the audit log.

use std::sync::{Arc, mpsc};

use rules::NodeId;
use tezos::message::SignableMessage;
use tezos::{ChainId, Curve, SecretKey};

use super::*;
use crate::audit::{AuditSink, Auditor};
use crate::replica::outstanding::Outstanding;

#[derive(Debug)]
struct SignatureSink(mpsc::Sender<Signature>);

impl AuditSink for SignatureSink {
    fn emit(&self, _node: NodeId, event: AuditEvent<'_>) {
        if let AuditEvent::Signed { signature, .. } = event {
            self.0.send(signature.clone()).unwrap();
        }
    }
}

/// Submits an invalid signature for `message`, followed by a valid one.
fn assert_audits_only_the_valid_signature(message: &[u8]) {
    let secret = SecretKey::generate(Curve::Ed25519).unwrap();
    let (sender, audited) = mpsc::channel();
    let outstanding = Outstanding::new(Auditor::new(
        NodeId(1),
        Some(Arc::new(SignatureSink(sender))),
    ));

    let submit = |signature| {
        let key = secret.public_key().clone();
        let ticket = outstanding.register(1);
        match SignableMessage::decode(key.curve(), message.to_vec()).unwrap() {
            SignableMessage::Consensus(consensus) => {
                let grant = Grant {
                    key,
                    consensus,
                    signature_mode: SignatureMode::Recorded,
                    ticket,
                };
                grant.into_signed(signature).map(drop)
            }
            SignableMessage::Operation(operation) => {
                let permit = Permit {
                    key,
                    subject: NonConsensusMessage::Operation(operation),
                    ticket,
                };
                permit.into_released(signature).map(drop)
            }
        }
    };

    let valid = secret.sign(message);
    submit(secret.sign(b"another message")).unwrap_err();
    submit(valid.clone()).unwrap();
    assert_eq!(audited.try_iter().collect::<Vec<_>>(), [valid]);
}

#[test]
fn a_grant_keeps_an_invalid_signature_out_of_the_audit_log() {
    let mut attestation = vec![0x13];
    attestation.extend(ChainId::MAINNET.0);
    attestation.extend([7; 32]); // branch
    attestation.extend([21, 0, 5]); // operation tag and slot
    attestation.extend([0, 0, 0, 10, 0, 0, 0, 0]); // level and round
    attestation.extend([1; 32]); // payload hash
    assert_audits_only_the_valid_signature(&attestation);
}

#[test]
fn a_permit_keeps_an_invalid_signature_out_of_the_audit_log() {
    let mut operation = vec![0x03];
    operation.extend([7; 32]); // branch
    operation.extend([17, 0, 0, 0, 1, b'!']); // failing_noop
    assert_audits_only_the_valid_signature(&operation);
}
