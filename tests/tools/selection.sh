# shellcheck shell=bash
# Derives from the arguments of tests/run what to build and which tools the tests need, without compiling.

# The tools that a file of tests needs if its code matches the pattern.
declare -A USES=(
    [wasm32-unknown-unknown]='wasm32-unknown-unknown'
    ["clang wasm-ld"]='"clang '
    [chromium]='browser\.js|chat\.js|guide\.js|"dashboard/'
    [curl]='"curl"|\bcurl\(|Shell::|guide/tutorial\.md|"--tls"'
    [openssl]='Certificate::make|make-credentials|guide\.js|/docs/recovery\.md'
    [systemd-analyze]='"systemd-analyze"'
    [python3]='"python3"|\.restore\(&\[\], "y'
    [python-packages]='::python\('
    ["npm node-packages"]='Program::node|new\("node"\)|Shell::|the_official_suite|test_fallback\.py'
    ["npm client-packages chat-packages"]='chat\.js|"replies/'
    ["npm client-packages"]='host/client/typescript'
    ["npm typescript-packages"]='typescript/node_modules'
    ["npm azurite"]='Azurite::'
    [nginx]='[Nn]ginx::'
    [promtool]='"promtool"'
    [postgresql]='Postgres::|"wal-postgres"'
    ["minio curl"]='Minio::|Store::S3|StoreProxy::'
    [helm]='tools::helm'
    ["traefik python-packages node-packages"]='tools::traefik'
)

# Prints the package, the name and the main file of each test target that `cargo test` leaves out.
heavy_targets() {
    cargo metadata --no-deps --format-version 1 --offline |
        grep -oE '\{"name":"[^"]*","version"|"kind":\["test"\][^}]*"test":false' |
        awk -F'"' '$2 == "name" { package = $4; next } { print package, $12, $16 }'
}

# Succeeds if there is no pattern, or if one matches. Arguments: name, glob patterns.
is_selected() {
    local pattern
    for pattern in "${@:2}"; do
        # shellcheck disable=SC2053 # A glob.
        [[ $1 != $pattern ]] || return 0
    done
    (($# == 1))
}

# Prints the files of a target that have a test whose name contains a filter. Arguments: main file, filters.
test_files() {
    local files=("$1") root=${1%/*}/ filters=("${@:2}")
    [[ $1 != */main.rs ]] || mapfile -t files < <(grep -rlE --include='*.rs' 'test[](]|^test_releases!' "$root")
    awk -v root="$root" -v words="${filters[*]}" '
        BEGIN { if (!split(words, filters)) filters[1] = "::" }
        match($0, /fn [a-z0-9_]+/) {
            module = substr(FILENAME, length(root) + 1)
            sub(/(\/mod)?\.rs$/, "", module)
            gsub("/", "::", module)
            name = module "::" substr($0, RSTART + 3, RLENGTH - 3)
            for (i in filters) if (index(name, filters[i]) && !seen[FILENAME]++) print FILENAME
        }' "${files[@]}"
}

# Sets SCOPE to the packages and targets that the arguments leave open, and NEEDED to the tools.
select_tests() {
    local packages=() targets=() filters=() files=() names_targets=false runs=true package target main tools
    while (($#)); do
        case $1 in
        --*=*) set -- "" "${1%%=*}" "${1#*=}" "${@:2}" ;;
        -p?*) packages+=("${1#-p}") ;;
        -p | --package) packages+=("${2:?$1 needs the name of a crate}") && shift ;;
        --test) targets+=("${2:?$1 needs the name of a target}") && names_targets=true && shift ;;
        --lib | --tests) names_targets=true ;;
        --no-run) runs=false ;;
        # Options whose value is no filter.
        -[EFPj] | --filterset | --features | --profile | --test-threads | --run-ignored | --retries | --skip | \
            --stress-* | --*-output | --*status-level | --no-tests | --color | --config | --partition)
            (($# == 1)) || shift
            ;;
        -*) ;;
        *) filters+=("$1") ;;
        esac
        shift
    done

    SCOPE=()
    ((${#packages[@]} > 0)) || SCOPE+=(--workspace)
    local heavy=()
    while read -r package target main; do
        is_selected "$package" "${packages[@]}" || continue
        if $names_targets; then is_selected "$target" "" "${targets[@]}" || continue; fi
        heavy+=("$main")
        mapfile -t -O "${#files[@]}" files < <(test_files "$main" "${filters[@]}")
    done < <(heavy_targets)
    if ! $names_targets && ((${#heavy[@]} > 0)); then
        SCOPE+=(--test '*')
        [[ ${packages[*]} == headwater ]] || SCOPE+=(--lib)
    fi
    # A macro may have made the name.
    if $names_targets && ((${#files[@]} == 0)); then
        mapfile -t files < <(for main in "${heavy[@]}"; do test_files "$main"; done)
    fi

    NEEDED=(build)
    $runs || return 0
    for tools in "${!USES[@]}"; do
        # shellcheck disable=SC2206 # A list of words.
        if grep -qE "${USES[$tools]}" /dev/null "${files[@]}"; then NEEDED+=($tools); fi
    done
}
