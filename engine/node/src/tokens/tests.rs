use super::{Scope, Token, digest_of};

#[test]
fn a_stored_token_keeps_its_form() {
    let golden = r#"{"digest":"ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad","scope":"operate","created":"2026-12-30T03:00:00Z"}"#;
    let token: Token = serde_json::from_str(golden).unwrap();
    assert_eq!((token.scope, &token.digest), (Scope::Operate, &digest_of("abc")));
    assert_eq!(serde_json::to_string(&token).unwrap(), golden);
}
