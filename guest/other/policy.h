/* C bindings for wit/0.3.0/policy.wit: the memory layout of its types, and the functions that a policy exports.
 *
 * For these types, the canonical ABI layout matches the C layout. A policy includes this file once,
 * defines `describe`, `configure`, `place` and `route`, and is built as described in docs/policies.md. Nothing
 * else is linked: no C library, no imports. These bindings do not pass the request to `route`. */
#ifndef HEADWATER_POLICY_H
#define HEADWATER_POLICY_H

#include <stddef.h>
#include <stdint.h>

#define EXPORT(interface, function) __attribute__((export_name("headwater:policy/" interface "@0.3.0#" function)))

typedef uint64_t node_id;
typedef struct { const char *at; uint32_t len; } string;
typedef struct { string key, value; } label;
typedef struct { const label *at; uint32_t len; } labels;
typedef struct { uint64_t appends, bytes, open, memory, placed_since; } load;

typedef struct {
    node_id id;
    uint32_t slots;
    uint64_t assigned;
    labels labels;
    uint8_t has_load;
    load load;
} candidate;

enum trigger { FIRST_USE, FAILOVER, REVIVAL, DRAIN, SHUTDOWN, REBALANCE, CHECK };

typedef struct {
    uint64_t id;
    string name, content_type;
    node_id proposer;
    labels proposer_labels;
    uint8_t has_previous;
    node_id previous;
    enum trigger trigger;
} subject;

/* The result of `place`. `node` is set for NODE. */
enum { NODE, NO_PREFERENCE, REFUSE };
typedef struct { uint8_t choice; node_id node; string reason; } verdict;

enum operation { CREATE, APPEND, READ, TAIL, INSPECT, DELETE };
enum ownership { UNREGISTERED, UNPLACED, PLACED, OPENED, TRANSFERRING, CLOSED };
enum { SERVE_HERE, REDIRECT, FORWARD, REDIRECT_TO, REJECT };
enum { FORBIDDEN, TOO_MANY_REQUESTS, UNAVAILABLE };

typedef struct {
    uint8_t what;
    union {
        node_id node; /* REDIRECT and FORWARD */
        struct { node_id node; string name; } address; /* REDIRECT_TO */
        struct { uint8_t status; string reason; } rejection; /* REJECT */
    };
} decision;

enum { NEEDS_LABELS = 1, NEEDS_LOAD = 2 };
typedef struct { string name, version, summary; uint8_t needs; } description;

#define TEXT(literal) { literal, sizeof(literal) - 1 }

/* Defined by the policy. */
static description describe(void);
/* Runs in each instance before `place` and `route`. Returns an error message, or an empty string. */
static string configure(string text);
static verdict place(const subject *subject, const candidate *candidates, uint32_t count);
/* `node` is the owner, the target during a transfer, or 0 if there is no owner. */
static decision route(node_id here, enum operation operation, enum ownership ownership, node_id node);

/* Allocates arguments and never frees: `place` runs on a fresh instance, and `route` does not allocate. */
extern unsigned char __heap_base;

__attribute__((export_name("cabi_realloc")))
void *headwater_realloc(void *old, size_t old_size, size_t align, size_t size) {
    static uintptr_t next;
    if (!next) next = (uintptr_t)&__heap_base;
    uintptr_t at = (next + align - 1) & ~(align - 1);
    if (at + size < at) __builtin_trap();
    next = at + size;
    size_t end = __builtin_wasm_memory_size(0) << 16;
    if (next > end && __builtin_wasm_memory_grow(0, (next - end + 0xffff) >> 16) == (size_t)-1) __builtin_trap();
    for (size_t i = 0; i < old_size && i < size; i++) ((char *)at)[i] = ((char *)old)[i];
    return (void *)at;
}

EXPORT("about", "describe")
const description *headwater_describe(void) {
    static description said;
    said = describe();
    return &said;
}

typedef struct {
    uint8_t is_error;
    string text; /* The argument of `load`, or the error. */
    uint8_t uses_request, fields;
    struct { const string *at; uint32_t len; } headers;
} prepared;

EXPORT("configuration", "prepare")
const prepared *headwater_prepare(const char *text, uint32_t len) {
    static prepared result;
    string error = configure((string){text, len});
    result.is_error = error.len > 0;
    result.text = error.len ? error : (string){text, len};
    return &result;
}

EXPORT("configuration", "load")
void headwater_load(const char *text, uint32_t len) {
    configure((string){text, len});
}

EXPORT("placement", "place")
const verdict *headwater_place(uint64_t id, const char *name, uint32_t name_len, const char *type, uint32_t type_len,
                               node_id proposer, const label *labels, uint32_t labels_len, uint32_t has_previous,
                               node_id previous, uint32_t trigger, const candidate *candidates, uint32_t count) {
    static verdict chosen;
    subject subject = {
        id, {name, name_len}, {type, type_len}, proposer, {labels, labels_len}, has_previous, previous, trigger,
    };
    chosen = place(&subject, candidates, count);
    return &chosen;
}

EXPORT("routing", "route")
const decision *headwater_route(node_id here, uint32_t operation, uint32_t ownership, uint64_t node, uint64_t target) {
    static decision decided;
    decided = route(here, operation, ownership, ownership == TRANSFERRING ? target : node);
    return &decided;
}

/* The host never calls it, because `prepare` asks for no request. */
EXPORT("routing", "route-request")
const decision *headwater_route_request(node_id here, uint32_t operation, uint32_t ownership, uint64_t node,
                                        uint64_t target, const char *path, uint32_t path_len, const char *host,
                                        uint32_t host_len, uint32_t has_client, uint32_t family, uint64_t high,
                                        uint64_t low, const void *headers, uint32_t headers_len) {
    return headwater_route(here, operation, ownership, node, target);
}

EXPORT("diagnostics", "panic-buffer")
const string *headwater_panic_buffer(void) {
    static const string none;
    return &none;
}

#endif
