# shellcheck shell=bash
# Finds the tools that tests need, and changes nothing. Source it from the repository root.

TARGET=$(realpath -m "${CARGO_TARGET_DIR:-target}")
TOOLS=$TARGET/tools
# Debian leaves /usr/sbin out for other users than root.
PATH=$TOOLS/bin:$PATH:/usr/sbin

declare -A TOOL_GROUPS=(
    [build]="cc clippy cargo-nextest"
    [tests]="wasm32-unknown-unknown clang wasm-ld chromium curl npm openssl systemd-analyze python3 python-packages
        node-packages client-packages chat-packages typescript-packages azurite nginx promtool postgresql minio helm
        traefik overload"
    [linters]="python-linters bench-packages npm javascript-linters dashboard-packages client-packages chat-packages
        typescript-packages actionlint lychee"
    [network]="ip nft bench-packages"
    [overload]="ip openssl bench-packages npm node-packages"
    [kubernetes]="python3 openssl helm etcd kubectl kube-apiserver"
    [arm]="python3 npm aarch64-unknown-linux-gnu aarch64-linux-gnu-g++ qemu-aarch64"
    [long]="build tests network kubernetes arm pgo dh npm-tools next-packages c++ schemathesis cargo-deny
        cargo-semver-checks aarch64-apple-darwin"
    [backends]="bench-packages npm client-packages curl minio redis-server redis-packages"
    [bench]="network backends wrk openssl postgresql electric valgrind"
    [training]="bench-packages npm client-packages curl wrk openssl minio postgresql"
    [pgo]="training llvm-profdata"
)
# The directory below $TOOLS, and the requirements file.
declare -A VENVS=(
    [python-packages]="python tests/requirements.txt"
    [python-linters]="linters .ci/requirements.txt"
    [bench-packages]="bench tests/tools/bench/requirements.txt"
    [schemathesis]="schemathesis tests/conformance/requirements.txt"
)
declare -A NPM_PROJECTS=(
    [javascript-linters]=.ci
    [node-packages]=tests
    [client-packages]=host/client/typescript
    [chat-packages]=docs/examples/chat
    [typescript-packages]=guest/sdk-typescript
    [npm-tools]=tests/tools/npm-tools
    [next-packages]=tests/tools/next
    [redis-packages]=tests/tools/bench
    [dashboard-packages]=host/admin/dashboard
)
# Programs that Debian lacks.
declare -A CONDA_PACKAGES=(
    [minio]=minio-server=2025.01.20.14.49.07
    [helm]=kubernetes-helm=4.2.0
    [traefik]=traefik=3.7.1
    [actionlint]=actionlint=1.7.12
    [lychee]=lychee=0.23.0
    [etcd]=etcd=3.4.16
    [kubectl]=kubernetes-client=1.34.3
    [kube-apiserver]=kubernetes-server=1.34.3
)

has() {
    command -v "$1" >/dev/null
}

# Prints the path of rustup's build, which always matches rustc's LLVM.
llvm_profdata() {
    echo "$(dirname "$(rustc --print target-libdir)")/bin/llvm-profdata"
}

# Argument: the directory of a package.
has_node_modules() {
    cmp -s "$1"/{package-lock.json,node_modules/installed}
}

# The tests import the build of the TypeScript client, so it must not be older than its source.
is_client_built() {
    local package=${NPM_PROJECTS[client-packages]}
    local stamp=$package/dist/tsconfig.tsbuildinfo
    [[ -f $stamp && -z $(find "$package"/{src,tsconfig.json} -newer "$stamp") ]]
}

is_installed() {
    local directory requirements
    if [[ -v VENVS[$1] ]]; then
        read -r directory requirements <<<"${VENVS[$1]}"
        cmp -s "$requirements" "$TOOLS/$directory/installed"
    elif [[ -v NPM_PROJECTS[$1] ]]; then
        has_node_modules "${NPM_PROJECTS[$1]}" && { [[ $1 != client-packages ]] || is_client_built; }
    elif [[ -v CONDA_PACKAGES[$1] ]]; then
        [[ -x $TOOLS/$1/bin/$1 ]]
    else
        case $1 in
        azurite) cmp -s tests/tools/azurite/package-lock.json "$TOOLS/azurite/installed" ;;
        chromium) has "${HEADWATER_CHROMIUM:-chromium}" ;;
        clippy) clippy-driver --version &>/dev/null ;;
        llvm-profdata) [[ -x $(llvm_profdata) ]] ;;
        electric) [[ -x $TOOLS/peer/bin/durable-streams-server ]] ;;
        ursula) [[ -x $TOOLS/ursula/bin/ursula ]] ;;
        postgresql) [[ -x $TOOLS/postgresql/bin/initdb && -x $TOOLS/postgresql/pgbouncer ]] ;;
        wasm32-unknown-unknown | aarch64-apple-darwin | aarch64-unknown-linux-gnu)
            [[ -d $(rustc --print target-libdir --target "$1") ]]
            ;;
        *) has "$1" ;;
        esac
    fi
}

# Prints each tool that is not installed, once. Arguments: tools and groups.
missing_tools() {
    local name
    for name in "$@"; do
        if [[ -v TOOL_GROUPS[$name] ]]; then
            # shellcheck disable=SC2086 # A list of words.
            missing_tools ${TOOL_GROUPS[$name]}
        else
            is_installed "$name" || echo "$name"
        fi
    done | awk '!seen[$0]++'
}

# Exits unless all are installed. Arguments: tools and groups.
require() {
    local missing
    mapfile -t missing < <(missing_tools "$@")
    ((${#missing[@]} > 0)) || return 0
    cat >&2 <<END
cannot start, because tools are missing. To install them, run:

    tests/run install ${missing[*]}

System packages need root. 'cargo test' needs only Rust and a C compiler.
END
    exit 1
}

# Exits unless the git history has a release. Argument: its commit.
require_release() {
    if ! git cat-file -e "$1^{commit}" 2>/dev/null; then
        echo "cannot test against release $1: it is not in the git history. Run 'git fetch --unshallow'" >&2
        exit 1
    fi
}
