//! The `headwater` binary. Start reading at `host/cli`.

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    headwater_node_cli::main()
}
