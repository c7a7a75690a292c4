//! The `Access` commands.

use super::{Apply, CommandResult, Done};
use crate::access::{AccessCommand, MAX_TOKENS, Token, TokenId};
use crate::command::{Answer, Rejection};
use std::sync::Arc;

impl Apply<'_> {
    pub(super) fn access(&mut self, command: &AccessCommand) -> CommandResult {
        match command {
            AccessCommand::CreateToken(id, token) => match self.state.token(*id) {
                Some(stored) if stored == token => return Ok(Done::Redundant(Answer::Done)),
                Some(_) => return Err(Rejection::TokenTaken(*id)),
                None => self.create_token(*id, token)?,
            },
            AccessCommand::RevokeToken(id) => {
                self.state.tokens.remove(id).ok_or(Rejection::NoToken(*id))?;
                self.state.revocations += 1;
            }
            AccessCommand::AddUrlKey(number, key) => {
                let last = self.state.last_url_key();
                if last.checked_add(1) != Some(*number) {
                    return Ok(Done::Redundant(Answer::Done));
                }
                self.state.url_keys.remove(&last.saturating_sub(1));
                self.state.url_keys.insert(*number, key.clone());
            }
            AccessCommand::Authored(author, command) => {
                self.author = Some(author.clone());
                return self.command(command);
            }
        }
        Ok(Done::Applied(Answer::Done))
    }

    fn create_token(&mut self, id: TokenId, token: &Arc<Token>) -> Result<(), Rejection> {
        if self.state.tokens.map().len() >= MAX_TOKENS {
            let is_expired = |old: &Token| old.expires_ms.is_some_and(|at| at <= token.created_ms);
            let expired: Vec<TokenId> =
                self.state.tokens().filter(|(_, old)| is_expired(old)).map(|(id, _)| id).collect();
            if expired.is_empty() {
                return Err(Rejection::TooManyTokens);
            }
            for old in &expired {
                self.state.tokens.remove(old);
            }
        }
        self.state.tokens.insert(id, token.clone());
        Ok(())
    }
}
