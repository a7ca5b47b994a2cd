use std::ops::Range;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use synapse_shard_sql::{Token, TokenKind};

use super::{LITERAL, Lists, fold, literals};

/// Separated by `|`. The last one moves the others through the blocks of `fold`.
const PIECES: &str = "'|'x'|E|\\|\"|\"1\"|$|$$|$1|/*|*/|/* ' */|--|-|&|\n|1|05|.|,| |a|é| a_long_name_1";

/// The key and the literals of a text, by the lexer. `None` if it has a quote that `fold` must not read.
fn lexed(text: &[u8]) -> Option<(Vec<u8>, Vec<Range<usize>>)> {
    let (mut key, mut literals, mut at) = (Vec::new(), Vec::new(), 0);
    while let Some(token) = Token::first(&text[at..]) {
        let own = token.is_closed.then(|| &text[at..at + token.length])?;
        let (literal, kept) = match token.kind {
            TokenKind::DollarString => return None,
            TokenKind::String if own.contains(&b'\\') => return None,
            TokenKind::String => (own.len(), &own[..0]),
            // Without a backslash it is a letter and plain strings.
            TokenKind::EscapeString => (0, &own[..1]),
            TokenKind::Word => {
                let digits = own.iter().take_while(|byte| byte.is_ascii_digit()).count();
                (digits, &own[digits..])
            }
            TokenKind::Comment => {
                key.push(b' ');
                at += own.len();
                continue;
            }
            TokenKind::Space | TokenKind::QuotedName | TokenKind::Parameter | TokenKind::Sign => (0, own),
        };
        if literal > 0 {
            key.push(LITERAL);
            literals.push(at..at + literal);
        }
        key.extend_from_slice(kept);
        at += literal + kept.len();
    }
    Some((key, literals))
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 10_000, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn fold_finds_the_literals_and_comments_of_the_lexer_or_gives_up(
        pieces in prop::collection::vec(prop::sample::select(Vec::from_iter(PIECES.split('|'))), 0..14),
    ) {
        let (text, mut key) = (pieces.concat(), Vec::new());
        let folded = fold(text.as_bytes(), Lists::Whole, &mut key).map(|()| key).zip(literals(text.as_bytes()));
        let may_give_up = text.contains(['$', '&']) || text.matches("/*").count() > 1;
        if folded.is_some() || !may_give_up {
            prop_assert_eq!(folded, lexed(text.as_bytes()), "{:?}", text);
        }
    }
}
