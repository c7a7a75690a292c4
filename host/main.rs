//! The `headwater` binary. Start reading at `host/cli`.

fn main() -> std::process::ExitCode {
    headwater_node::cli::main()
}
