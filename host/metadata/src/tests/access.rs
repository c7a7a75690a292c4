//! Tokens and URL keys.

use super::*;
use crate::access::{AccessCommand, MAX_TOKENS, RateLimits, Token, TokenId, UrlKey};

pub(super) fn token(created_ms: u64, expires_ms: Option<u64>) -> std::sync::Arc<Token> {
    let hash = sha256(b"text");
    let prefixes = vec!["/a/".to_owned()];
    let limits = RateLimits::default();
    Token { hash, name: None, prefixes, permissions: 1, limits, created_ms, expires_ms }.into()
}

fn create(id: u64, created_ms: u64) -> Command {
    Command::Access(AccessCommand::CreateToken(TokenId(id), token(created_ms, None)))
}

fn upgraded() -> Cluster {
    let mut cluster = Cluster::default();
    cluster.entry(&Entry::Upgrade(version::V15));
    applied(cluster.register(registration(1, 100)));
    cluster
}

#[test]
fn tokens_survive_snapshots_until_revoked() {
    assert_eq!(create(7, 0).since(), version::V15);
    let mut cluster = upgraded();
    let one = session(1, 100);
    applied(cluster.propose(one, create(7, 0)));
    redundant(cluster.propose(one, create(7, 0)));
    assert_eq!(rejected(cluster.propose(one, create(7, 1))), Rejection::TokenTaken(TokenId(7)));

    cluster.state = snapshot::decode(&snapshot::encode(&cluster.state)).unwrap();
    assert_eq!(cluster.state.token(TokenId(7)), Some(&token(0, None)));

    let revoke = Command::Access(AccessCommand::RevokeToken(TokenId(7)));
    applied(cluster.propose(one, revoke.clone()));
    assert_eq!(rejected(cluster.propose(one, revoke)), Rejection::NoToken(TokenId(7)));
    assert!(!cluster.state.has_tokens());
    assert_eq!(snapshot::decode(&snapshot::encode(&cluster.state)).unwrap().revocations(), 1);
}

#[test]
fn a_full_table_drops_only_expired_tokens() {
    let mut cluster = upgraded();
    let one = session(1, 100);
    for id in 1..=MAX_TOKENS as u64 {
        cluster.state.tokens.insert(TokenId(id), token(0, (id <= 2).then_some(50)));
    }
    assert_eq!(rejected(cluster.propose(one, create(0, 49))), Rejection::TooManyTokens);
    applied(cluster.propose(one, create(0, 50)));
    assert_eq!(cluster.state.tokens().map(|(id, _)| id.0).take(2).collect::<Vec<_>>(), [0, 3]);
}

#[test]
fn first_url_key_wins_and_two_are_kept() {
    let mut cluster = upgraded();
    let one = session(1, 100);
    let key = |byte| UrlKey { secret: [byte; 32], created_ms: 0 };
    for number in 1..=3 {
        applied(cluster.propose(one, Command::Access(AccessCommand::AddUrlKey(number, key(77)))));
        redundant(cluster.propose(one, Command::Access(AccessCommand::AddUrlKey(number, key(1)))));
    }
    let state = snapshot::decode(&snapshot::encode(&cluster.state)).unwrap();
    assert_eq!([1, 2, 3].map(|number| state.url_key(number)), [None, Some(&key(77)), Some(&key(77))]);
    assert!(!format!("{:?}", key(77)).contains("77"));
}

#[test]
fn permissions_that_version_15_would_ignore_need_version_16() {
    let mut cluster = upgraded();
    let one = session(1, 100);
    let with = |permissions| {
        let token = Token { permissions, ..Token::clone(&token(0, None)) };
        Command::Access(AccessCommand::CreateToken(TokenId(7), token.into()))
    };
    for permissions in [1 | 64, 128] {
        assert_eq!(rejected(cluster.propose(one, with(permissions))), Rejection::NeedsVersion(version::V16));
    }
    applied(cluster.propose(one, with(63)));
}
