//! Subscriptions that wake pull workers or call webhooks.

mod pull;
mod webhooks;
