//! Subscriptions that wake pull workers or call webhooks.

mod changes;
mod pull;
mod webhooks;
