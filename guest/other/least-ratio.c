/* The default policy in C: chooses the node with the fewest streams per slot. */

#include "policy.h"

static description describe(void) {
    return (description){TEXT("least-ratio-c"), TEXT("0.1.0"),
                         TEXT("The node with the fewest streams for its slots takes the next one."), 0};
}

static string configure(string text) {
    return text.len ? (string)TEXT("this policy takes no configuration") : (string)TEXT("");
}

/* a * b as two words: a 64-bit by 32-bit product needs up to 96 bits. */
typedef struct { uint64_t high, low; } wide;

static wide times(uint64_t a, uint32_t b) {
    uint64_t low = (a & 0xffffffff) * b, high = (a >> 32) * b + (low >> 32);
    return (wide){high >> 32, high << 32 | (low & 0xffffffff)};
}

/* Whether a has a lower ratio of streams to slots than b: a.assigned / a.slots < b.assigned / b.slots. */
static int lower(const candidate *a, const candidate *b) {
    wide left = times(a->assigned, b->slots), right = times(b->assigned, a->slots);
    return left.high != right.high ? left.high < right.high : left.low < right.low;
}

static verdict place(const subject *subject, const candidate *candidates, uint32_t count) {
    const candidate *best = 0;
    for (const candidate *one = candidates; one < candidates + count; one++)
        if (one->slots && (!best || lower(one, best))) best = one; /* the lowest id wins a tie */
    return best ? (verdict){NODE, best->id} : (verdict){NO_PREFERENCE};
}

static decision route(node_id here, enum operation operation, enum ownership ownership, node_id node) {
    int owned = ownership == PLACED || ownership == OPENED || ownership == TRANSFERRING;
    return owned && node != here ? (decision){REDIRECT, {node}} : (decision){SERVE_HERE};
}
