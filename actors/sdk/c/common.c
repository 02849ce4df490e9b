// Errors, strings, and the headers and bodies of HTTP.
#include <stdio.h>

#include "internal.h"

// The bindings refer to this symbol to link the description of the world. `weft compile` adds that description itself.
void __component_type_object_force_link_actor(void) {}

// An actor never exits, so a full buffer would hold back its log lines permanently.
__attribute__((constructor)) static void buffer_lines(void) { setvbuf(stdout, NULL, _IOLBF, 0); }

static char *last_error;

const char *weft_error(void) { return last_error ? last_error : ""; }

void weft_fail(const char *message) {
    fputs(message, stderr);
    fputs("\n", stderr);
    abort();
}

void *weft_internal_resize(void *block, size_t len) {
    block = realloc(block, len ? len : 1);
    if (!block) weft_fail("the actor is out of memory: raise its `limits.memory`");
    return block;
}

weft_bytes weft_internal_format(const char *format, va_list arguments) {
    va_list again;
    va_copy(again, arguments);
    int len = vsnprintf(NULL, 0, format, arguments);
    if (len < 0) weft_fail("a format string is not valid");
    weft_bytes text = {weft_internal_resize(NULL, (size_t)len + 1), (size_t)len};
    vsnprintf(text.data, text.len + 1, format, again);
    va_end(again);
    return text;
}

weft_bytes weft_format(const char *format, ...) {
    va_list arguments;
    va_start(arguments, format);
    weft_bytes text = weft_internal_format(format, arguments);
    va_end(arguments);
    return text;
}

bool weft_internal_failure(const char *format, ...) {
    va_list arguments;
    va_start(arguments, format);
    char *text = weft_internal_format(format, arguments).data;
    va_end(arguments);
    free(last_error);
    last_error = text;
    return false;
}

weft_bytes weft_internal_take(uint8_t *data, size_t len) {
    // The pointer of an empty list is not an allocation.
    weft_bytes bytes = {weft_internal_resize(len ? data : NULL, len + 1), len};
    bytes.data[len] = 0;
    return bytes;
}

// Returns the length of the UTF-8 sequence at the start of `bytes`, or 0 if that sequence is not valid.
static size_t sequence_len(const uint8_t *bytes, size_t left) {
    static const uint32_t least[] = {0, 0, 0x80, 0x800, 0x10000};
    if (bytes[0] < 0x80) return 1;
    size_t len = bytes[0] >= 0xf8 ? 0 : bytes[0] >= 0xf0 ? 4 : bytes[0] >= 0xe0 ? 3 : bytes[0] >= 0xc0 ? 2 : 0;
    if (len == 0 || len > left) return 0;
    uint32_t code = bytes[0] & (0x7f >> len);
    for (size_t at = 1; at < len; at++) {
        if ((bytes[at] & 0xc0) != 0x80) return 0;
        code = code << 6 | (bytes[at] & 0x3f);
    }
    return code < least[len] || code > 0x10ffff || (code >= 0xd800 && code < 0xe000) ? 0 : len;
}

bool weft_internal_string(const char *text, size_t len, actor_string_t *string) {
    *string = (actor_string_t){(uint8_t *)text, len};
    for (size_t at = 0, step; at < len; at += step) {
        step = sequence_len(string->ptr + at, len - at);
        if (step == 0) return weft_internal_failure("a string is not valid UTF-8 at byte %zu", at);
    }
    return true;
}

bool weft_internal_add_header(HTTP(own_fields_t) fields, const char *name, const char *value) {
    actor_string_t key;
    HTTP(field_value_t) bytes = {(uint8_t *)value, strlen(value)};
    HTTP(header_error_t) error;
    if (!weft_internal_string(name, strlen(name), &key)) return false;
    if (HTTP(method_fields_append)(HTTP(borrow_fields)(fields), &key, &bytes, &error)) return true;
    bool is_forbidden = error.tag == WASI_HTTP_TYPES_HEADER_ERROR_FORBIDDEN;
    return weft_internal_failure("the header %s %s", name, is_forbidden ? "is set by the host" : "has an invalid name or value");
}

size_t weft_internal_headers(HTTP(own_fields_t) fields, weft_header **headers) {
    HTTP(list_tuple2_field_name_field_value_t) entries;
    HTTP(method_fields_entries)(HTTP(borrow_fields)(fields), &entries);
    HTTP(fields_drop_own)(fields);
    *headers = weft_internal_resize(NULL, entries.len * sizeof **headers);
    for (size_t at = 0; at < entries.len; at++) {
        (*headers)[at].name = weft_internal_take(entries.ptr[at].f0.ptr, entries.ptr[at].f0.len).data;
        (*headers)[at].value = weft_internal_take(entries.ptr[at].f1.ptr, entries.ptr[at].f1.len).data;
    }
    if (entries.len) free(entries.ptr);
    return entries.len;
}

void weft_internal_headers_free(weft_header *headers, size_t count) {
    for (size_t at = 0; at < count; at++) {
        free((char *)headers[at].name);
        free((char *)headers[at].value);
    }
    free(headers);
}

static bool stream_failure(STREAMS(stream_error_t) *error) {
    if (error->tag == WASI_IO_STREAMS_STREAM_ERROR_CLOSED) return weft_internal_failure("the connection is closed");
    actor_string_t text;
    wasi_io_error_method_error_to_debug_string(wasi_io_error_borrow_error(error->val.last_operation_failed), &text);
    wasi_io_error_error_drop_own(error->val.last_operation_failed);
    weft_internal_failure("the body is incomplete: %.*s", (int)text.len, (char *)text.ptr);
    actor_string_free(&text);
    return false;
}

bool weft_internal_read(HTTP(own_incoming_body_t) body, weft_bytes *all) {
    STREAMS(own_input_stream_t) stream;
    STREAMS(stream_error_t) error;
    actor_list_u8_t piece;
    size_t capacity = 1;
    *all = (weft_bytes){weft_internal_resize(NULL, capacity), 0};
    HTTP(method_incoming_body_stream)(HTTP(borrow_incoming_body)(body), &stream);
    while (STREAMS(method_input_stream_blocking_read)(STREAMS(borrow_input_stream)(stream), 64 << 10, &piece, &error)) {
        if (all->len + piece.len >= capacity) {
            capacity = all->len + all->len / 2 + piece.len + 1;
            all->data = weft_internal_resize(all->data, capacity);
        }
        memcpy(all->data + all->len, piece.ptr, piece.len);
        all->len += piece.len;
        actor_list_u8_free(&piece);
    }
    all->data[all->len] = 0;
    bool is_complete = error.tag == WASI_IO_STREAMS_STREAM_ERROR_CLOSED || stream_failure(&error);
    STREAMS(input_stream_drop_own)(stream);
    HTTP(incoming_body_drop_own)(body);
    if (!is_complete) {
        free(all->data);
        *all = (weft_bytes){0};
    }
    return is_complete;
}

bool weft_internal_write(STREAMS(own_output_stream_t) stream, const void *data, size_t len) {
    // This is the most that the function of WASI accepts.
    const size_t piece_len_max = 4096;
    for (size_t at = 0; at < len; at += piece_len_max) {
        actor_list_u8_t piece = {(uint8_t *)data + at, len - at < piece_len_max ? len - at : piece_len_max};
        STREAMS(stream_error_t) error;
        if (!STREAMS(method_output_stream_blocking_write_and_flush)(STREAMS(borrow_output_stream)(stream), &piece, &error)) {
            return stream_failure(&error);
        }
    }
    return true;
}
