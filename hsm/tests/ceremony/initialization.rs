//! Initializing a token.

use super::tokens::Tokens;

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn a_token_is_never_initialized_twice() {
    let tokens = Tokens::new();
    let created = tokens.initialize("one").await.unwrap();
    assert_eq!(created.label, "one");
    tokens.open("one").await;

    let again = tokens.initialize("one").await.unwrap_err();
    assert!(again.message.contains("already"), "{again}");
    assert_eq!(tokens.open("one").await.token().serial, created.serial);

    let other = tokens.initialize("two").await.unwrap();
    assert_ne!(other.serial, created.serial);
}
