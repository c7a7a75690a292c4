# shellcheck shell=bash
# Runs long stages and reports their results. The caller defines `stage NAME [ARGS...]`.

# Notes that the current stage has checked something. A stage that never does cannot pass.
mark_tested() {
    touch "$STAGE_FILES/tested"
}

# Runs a command that is a test itself, unless it is asked for its usage or a list of its cases.
check() {
    "$@"
    [[ " $*" == *" -h"* || " $*" == *" --h"* || " $*" == *" --list"* ]] || mark_tested
}

# Runs a command that calls nextest, whose exit code is also 0 after --no-run, --help or --no-tests=pass.
counted() {
    "$@" 2>&1 | tee "$STAGE_FILES/output"
    if sed 's/\x1b\[[0-9;]*m//g' "$STAGE_FILES/output" | grep -aE '^ *Summary .*: [1-9][0-9]* passed' >/dev/null; then
        mark_tested
    fi
}

# Runs every stage, also after a failure, and fails unless all passed. Arguments: a list of names, and their arguments.
run_stages() {
    local name start status outcome summary=() failed=0
    STAGE_FILES=$(mktemp -d)
    trap 'rm -rf "$STAGE_FILES"' EXIT
    # Nextest handles Ctrl-C itself, so the next stage would start.
    trap 'exit 130' INT
    for name in $1; do
        echo "=== $name"
        start=$SECONDS
        rm -f "$STAGE_FILES/tested"
        # In a condition, the subshell would ignore its own errors.
        set +e
        (
            set -e
            stage "$name" "${@:2}"
        )
        status=$?
        set -e
        if ((status != 0)); then
            outcome=FAILED failed=$status
        elif [[ -e $STAGE_FILES/tested ]]; then
            outcome=passed
        else
            # Nextest's exit code for the same.
            outcome="ran no test" failed=4
        fi
        echo "=== $name $outcome in $((SECONDS - start)) s"
        summary+=("$(printf '%6d s  %-13s %s' $((SECONDS - start)) "$name" "$outcome")")
    done
    ((${#summary[@]} == 1)) || printf '%s\n' "" "=== summary after $SECONDS s" "${summary[@]}"
    return "$failed"
}
