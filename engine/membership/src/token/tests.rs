use super::*;

fn token() -> JoinToken {
    let addresses = vec!["10.0.0.1:7400".to_owned(), "[fe80::1]:7400".to_owned()];
    JoinToken::new("prod".parse().unwrap(), addresses, &[Fingerprint([7; 32])])
}

#[test]
fn a_token_reads_back_and_needs_no_quotes_in_a_shell() {
    let token = token();
    let text = token.to_string();
    assert_eq!(format!(" {text}\n").parse(), Ok(token));
    assert!(text.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_'));
}

#[test]
fn a_cell_reads_back_and_earlier_versions_read_the_rest() {
    let (plain, cell) = (token(), Some("b".parse().unwrap()));
    let token = JoinToken { cell, ..plain.clone() };
    let text = token.to_string();
    assert_eq!(text.parse(), Ok(token));
    let bytes = URL_SAFE_NO_PAD.decode(&text[MARK.len()..]).unwrap();
    assert_eq!(postcard::from_bytes(&bytes[..bytes.len() - 4]), Ok(plain));
}

#[test]
fn a_token_that_was_not_copied_whole_says_so() {
    let text = token().to_string();
    assert_eq!(text[1..].parse::<JoinToken>(), Err(InvalidToken::Other));
    for end in MARK.len()..text.len() {
        assert_eq!(text[..end].parse::<JoinToken>(), Err(InvalidToken::Damaged), "{end}");
    }
    for place in MARK.len()..text.len() {
        let other = if &text[place..=place] == "A" { "B" } else { "A" };
        let changed = format!("{}{other}{}", &text[..place], &text[place + 1..]);
        assert_eq!(changed.parse::<JoinToken>(), Err(InvalidToken::Damaged), "{place}");
    }
}

#[test]
fn the_secret_is_in_no_message() {
    let token = token();
    assert!(!format!("{token:?}").contains("secret"));
    assert_eq!(digest(token.secret()).0.len(), 64);
}
