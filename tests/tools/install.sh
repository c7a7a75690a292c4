# shellcheck shell=bash
# Installs the tools that tests/run and .ci/run need. Source it from the repository root.

TARGET=$(realpath -m "${CARGO_TARGET_DIR:-target}")
TOOLS=$TARGET/tools
PATH=$TOOLS/bin:$PATH

has() {
    command -v "$1" >/dev/null
}

install_package() {
    if ! has apt-get || ((EUID != 0)); then
        echo "cannot install the system package '$1' without root and apt-get: install it and run again" >&2
        return 1
    fi
    echo "installing $1"
    local apt=(apt-get -qq -o Acquire::Retries=3 -o DPkg::Lock::Timeout=300)
    "${apt[@]}" update
    DEBIAN_FRONTEND=noninteractive "${apt[@]}" install -y --no-install-recommends "$1" >/dev/null
}

# Arguments: crate, version. An unoptimised build is much quicker and is fast enough for these tools.
install_cargo_tool() {
    has "$1" || cargo install --locked --debug --root "$TOOLS" "$1@$2"
}

# Arguments: directory, requirements file.
install_venv() {
    cmp -s "$2" "$1/installed" && return
    echo "installing $2"
    rm -rf "$1"
    python3 -m venv "$1"
    "$1/bin/pip" install --quiet --disable-pip-version-check -r "$2"
    cp "$2" "$1/installed"
}

# Argument: the directory of a package.
install_node_modules() {
    cmp -s "$1/package-lock.json" "$1/node_modules/installed" && return
    local oldest=v22.12
    [[ $(node --version) != v20.* ]] || oldest=v20.19
    if ! printf '%s\n' "$oldest" "$(node --version)" | sort --version-sort --check=quiet; then
        echo "Node $(node --version) is not supported: the tests need ^20.19 || >=22.12" >&2
        return 1
    fi
    echo "installing $1/package-lock.json"
    npm ci --prefix "$1" --no-audit --no-fund --loglevel=error --fetch-retries=5
    cp "$1/package-lock.json" "$1/node_modules/installed"
}

install_azurite() {
    cmp -s tests/tools/azurite/package-lock.json "$TOOLS/azurite/installed" && return
    echo "installing tests/tools/azurite/package-lock.json"
    mkdir -p "$TOOLS/azurite"
    cp tests/tools/azurite/package{,-lock}.json "$TOOLS/azurite"
    npm ci --prefix "$TOOLS/azurite" --ignore-scripts --no-audit --no-fund --loglevel=error --fetch-retries=5
    cp tests/tools/azurite/package-lock.json "$TOOLS/azurite/installed"
}

# For programs that Debian lacks. Without one, its tests fail and the others still run.
# Arguments: program, package.
install_from_conda_forge() {
    local conda prefix=$TOOLS/$1
    [[ -x $prefix/bin/$1 ]] && return
    for conda in micromamba mamba conda; do
        has "$conda" || continue
        echo "installing $2"
        "$conda" create --quiet --yes --prefix "$prefix" --override-channels --channel conda-forge "$2"
        return
    done
    if has "$1"; then
        mkdir -p "$prefix/bin"
        ln -sf "$(command -v "$1")" "$prefix/bin/$1"
    else
        echo "cannot install $1, so its tests will fail: put micromamba, conda or $1 on PATH" >&2
    fi
}

install_minio() {
    install_from_conda_forge minio minio-server=2025.01.20.14.49.07
}

install_helm() {
    install_from_conda_forge helm kubernetes-helm=4.2.0
}

# What tests/tools/kubernetes needs.
install_kubernetes_tools() {
    local version=1.34.3
    has openssl || install_package openssl
    install_helm
    install_from_conda_forge etcd etcd=3.4.16
    install_from_conda_forge kubectl "kubernetes-client=$version"
    install_from_conda_forge kube-apiserver "kubernetes-server=$version"
    PATH=$TOOLS/helm/bin:$TOOLS/etcd/bin:$TOOLS/kubectl/bin:$TOOLS/kube-apiserver/bin:$PATH
}

# Building it takes minutes, so prefer conda-forge's build.
install_cargo_deny() {
    local version=0.19.0
    if has micromamba || has mamba || has conda; then
        install_from_conda_forge cargo-deny "cargo-deny=$version"
        mkdir -p "$TOOLS/bin"
        ln -sf ../cargo-deny/bin/cargo-deny "$TOOLS/bin"
    else
        install_cargo_tool cargo-deny "$version"
    fi
}

# What host/deploy/package needs besides the build tools.
install_packaging_tools() {
    has dh || install_package debhelper
}

# What tests/tools/bench/network.py needs.
install_network_tools() {
    # Debian leaves it out for other users than root.
    PATH=$PATH:/usr/sbin
    has ip || install_package iproute2
    has nft || install_package nftables
}

# Takes one program from a system package, because installing the package would start a server.
# Arguments: package, path of the program.
unpack_program() {
    has "${2##*/}" && return
    if ! has apt-get; then
        echo "cannot download $1 without apt-get: install it and run again" >&2
        return 1
    fi
    echo "installing ${2##*/}"
    ((EUID != 0)) || apt-get -qq -o Acquire::Retries=3 update
    rm -rf "${TOOLS:?}/$1"
    mkdir -p "$TOOLS/$1" "$TOOLS/bin"
    (cd "$TOOLS/$1" && apt-get -qq -o Acquire::Retries=3 download "$1" && dpkg --extract ./*.deb .)
    cp "$TOOLS/$1$2" "$TOOLS/bin"
}

# Prints the directory of the newest installed PostgreSQL server.
find_postgresql() {
    local initdb
    initdb=$({ command -v initdb; compgen -G '/usr/lib/postgresql/*/bin/initdb' | sort -V; } | tail -n 1) || true
    [[ -n $initdb ]] && dirname "$(realpath "$initdb")"
}

install_postgresql() {
    local library setting=/etc/postgresql-common/createcluster.d/headwater-tests.conf
    if ! find_postgresql >/dev/null; then
        # Without this setting, the package would create and start a server.
        if ((EUID == 0)); then
            mkdir -p "${setting%/*}"
            echo 'create_main_cluster = false' >"$setting"
        fi
        install_package postgresql
        rm "$setting"
    fi
    unpack_program pgbouncer /usr/sbin/pgbouncer
    if [[ $(ldd "$(command -v pgbouncer)") == *'not found'* ]]; then
        for library in $(apt-cache depends pgbouncer | awk '/Depends: lib(c-?ares|event)/ { print $2 }'); do
            install_package "$library"
        done
    fi
    mkdir -p "$TOOLS/postgresql"
    ln -sfn "$(find_postgresql)" "$TOOLS/postgresql/bin"
    ln -sf "$(command -v pgbouncer)" "$TOOLS/postgresql/pgbouncer"
}

# What the build needs.
install_build_tools() {
    has cc || install_package build-essential
    install_cargo_tool cargo-nextest 0.9.143
    [[ -d $(rustc --print target-libdir --target wasm32-unknown-unknown) ]] ||
        rustup target add wasm32-unknown-unknown ||
        echo "cannot install the wasm32-unknown-unknown target, so tests that build policies will fail" >&2
    # Includes the crates of other platforms, whose licences a test checks.
    cargo --config net.retry=10 fetch --locked --quiet
}

# What only running tests need, so it can be installed during the build.
install_test_tools() {
    local program
    for program in chromium curl npm openssl; do
        has "$program" || install_package "$program"
    done
    has systemd-analyze || install_package systemd
    python3 -c 'import ensurepip' 2>/dev/null || install_package python3-venv
    install_venv "$TOOLS/python" tests/requirements.txt
    install_node_modules tests
    install_node_modules docs/examples/chat
    install_node_modules host/cli/typescript
    install_azurite
    unpack_program nginx /usr/sbin/nginx
    unpack_program prometheus /usr/bin/promtool
    install_postgresql
    install_minio
    install_helm
}

# Runs before every test command, so it must stay cheap.
test_tools_installed() {
    has cargo-nextest && has chromium && has nginx && has promtool &&
        [[ -x $TOOLS/minio/bin/minio && -x $TOOLS/helm/bin/helm ]] &&
        [[ -x $TOOLS/postgresql/bin/initdb && -x $TOOLS/postgresql/pgbouncer ]] &&
        cmp -s tests/tools/azurite/package-lock.json "$TOOLS/azurite/installed" &&
        cmp -s tests/requirements.txt "$TOOLS/python/installed" &&
        cmp -s docs/examples/chat/package-lock.json docs/examples/chat/node_modules/installed &&
        cmp -s host/cli/typescript/{package-lock.json,node_modules/installed} &&
        cmp -s tests/package-lock.json tests/node_modules/installed
}
