// The key-value store. Each operation opens its bucket, because a handle does not outlive its invocation.
#include "internal.h"

#define STORE(name) wasi_keyvalue_store_##name

// An open bucket, with the key and the error of one operation.
typedef struct {
    STORE(own_bucket_t) own;
    STORE(borrow_bucket_t) bucket;
    actor_string_t key;
    STORE(error_t) error;
} operation;

static bool store_failure(STORE(error_t) *error) {
    if (error->tag == WASI_KEYVALUE_STORE_ERROR_NO_SUCH_STORE) return weft_internal_failure("no store is linked for this bucket");
    if (error->tag == WASI_KEYVALUE_STORE_ERROR_ACCESS_DENIED) return weft_internal_failure("the link does not allow this operation");
    weft_internal_failure("%.*s", (int)error->val.other.len, (char *)error->val.other.ptr);
    STORE(error_free)(error);
    return false;
}

static bool begin(operation *op, const char *bucket, const char *key) {
    actor_string_t name;
    if (!weft_internal_string(bucket, strlen(bucket), &name) || !weft_internal_string(key, strlen(key), &op->key)) return false;
    if (!STORE(open)(&name, &op->own, &op->error)) return store_failure(&op->error);
    op->bucket = STORE(borrow_bucket)(op->own);
    return true;
}

static bool end(operation *op, bool succeeded) {
    STORE(bucket_drop_own)(op->own);
    return succeeded || store_failure(&op->error);
}

bool weft_kv_get(const char *bucket, const char *key, weft_bytes *value) {
    operation op;
    actor_option_list_u8_t found;
    *value = (weft_bytes){0};
    if (!begin(&op, bucket, key) || !end(&op, STORE(method_bucket_get)(op.bucket, &op.key, &found, &op.error))) return false;
    if (found.is_some) *value = weft_internal_take(found.val.ptr, found.val.len);
    return true;
}

bool weft_kv_set(const char *bucket, const char *key, const void *value, size_t len) {
    operation op;
    actor_list_u8_t bytes = {(uint8_t *)value, len};
    return begin(&op, bucket, key) && end(&op, STORE(method_bucket_set)(op.bucket, &op.key, &bytes, &op.error));
}

bool weft_kv_delete(const char *bucket, const char *key) {
    operation op;
    return begin(&op, bucket, key) && end(&op, STORE(method_bucket_delete)(op.bucket, &op.key, &op.error));
}

bool weft_kv_increment(const char *bucket, const char *key, uint64_t delta, uint64_t *count) {
    operation op;
    uint64_t ignored;
    return begin(&op, bucket, key) &&
           end(&op, wasi_keyvalue_atomics_increment(op.bucket, &op.key, delta, count ? count : &ignored, &op.error));
}

bool weft_kv_keys(const char *bucket, bool (*visit)(const char *key, void *context), void *context) {
    operation op;
    if (!begin(&op, bucket, "")) return false;
    STORE(key_response_t) page = {0};
    bool wants_more = true;
    do {
        uint64_t cursor = page.cursor.val;
        if (!STORE(method_bucket_list_keys)(op.bucket, page.cursor.is_some ? &cursor : NULL, &page, &op.error)) return end(&op, false);
        for (size_t at = 0; at < page.keys.len; at++) {
            char *key = weft_internal_take(page.keys.ptr[at].ptr, page.keys.ptr[at].len).data;
            wants_more = wants_more && visit(key, context);
            free(key);
        }
        if (page.keys.len) free(page.keys.ptr);
    } while (wants_more && page.cursor.is_some);
    return end(&op, true);
}
