//! Sealed secrets.

use hsm::HsmErrorKind;

use super::tokens::Tokens;

const SECRET: &[u8] = b"a secret of BLS12-381, which no token signs with";

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn a_sealed_secret_is_never_stored_in_plaintext_r32() {
    let tokens = Tokens::new();
    let mut token = tokens.create("one").await;
    token.make_sealing_key("seal").await.unwrap();
    let sealed = token.seal("seal", "tz4", SECRET).await.unwrap();

    let again = tokens.open("one").await;
    let opened = again.unseal("seal", "tz4", &sealed).await.unwrap();
    assert_eq!(opened.as_slice(), SECRET);

    let files = tokens
        .files()
        .into_iter()
        .map(|file| std::fs::read(file).unwrap());
    for bytes in files.chain([sealed]) {
        assert!(!bytes.windows(SECRET.len()).any(|window| window == SECRET));
    }
}

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn a_sealed_secret_opens_only_unchanged_in_its_own_token() {
    let tokens = Tokens::new();
    let mut token = tokens.create("one").await;
    token.make_sealing_key("seal").await.unwrap();
    let sealed = token.seal("seal", "tz4", SECRET).await.unwrap();
    let mut other = tokens.create("two").await;
    other.make_sealing_key("seal").await.unwrap();

    let mut rejected = vec![
        other.unseal("seal", "tz4", &sealed).await,
        token.unseal("seal", "tz3", &sealed).await,
        token.unseal("seal", "tz4", &sealed[..8]).await,
    ];
    for index in 0..sealed.len() {
        let mut altered = sealed.clone();
        altered[index] ^= 1;
        rejected.push(token.unseal("seal", "tz4", &altered).await);
    }
    for result in rejected {
        assert_eq!(result.unwrap_err().kind, HsmErrorKind::Unusable);
    }

    // These errors do not affect the session.
    assert!(token.unseal("seal", "tz4", &sealed).await.is_ok());
}

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn sealing_a_secret_twice_gives_different_bytes() {
    let tokens = Tokens::new();
    let mut token = tokens.create("one").await;
    token.make_sealing_key("seal").await.unwrap();
    let first = token.seal("seal", "tz4", SECRET).await.unwrap();
    assert_ne!(first, token.seal("seal", "tz4", SECRET).await.unwrap());
}

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn a_sealing_key_is_created_once() {
    let tokens = Tokens::new();
    let mut token = tokens.create("one").await;
    let missing = token.seal("seal", "tz4", SECRET).await.unwrap_err();
    assert!(missing.message.contains("quorate key seal"), "{missing}");

    token.make_sealing_key("seal").await.unwrap();
    let sealed = token.seal("seal", "tz4", SECRET).await.unwrap();

    let again = token.make_sealing_key("seal").await.unwrap_err();
    assert!(again.message.contains("will not be overwritten"), "{again}");
    assert!(token.unseal("seal", "tz4", &sealed).await.is_ok());
}
