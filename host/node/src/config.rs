//! The settings of a node.

pub use headwater_node_server::config::{
    ConfigError, LabelList, LogFormat, Routing, ServeArgs, ServeConfig, WalForm, advertise_listener,
    advertised, duration, is_wildcard, label, label_list, labels, listen, peer, show_duration, size,
};
