// Exports the handler of wasi:http, and passes each request to weft_handle.
#include <ctype.h>
#include <stdio.h>
#include <strings.h>

#include "internal.h"

// A response up to this size is sent in one piece, with a Content-Length.
#define BUFFER_LEN (32 << 10)

// The current request and its response. An instance serves one request at a time.
static struct exchange {
    HTTP(borrow_incoming_request_t) request;
    const char *query;
    // NULL until a header is read.
    weft_header *headers;
    size_t header_count;

    HTTP(own_response_outparam_t) to;
    HTTP(own_fields_t) fields;
    uint16_t status;
    bool is_head, has_length, is_sent;
    HTTP(own_outgoing_body_t) body;
    STREAMS(own_output_stream_t) stream;
    size_t buffered;
} current;
static char buffer[BUFFER_LEN];

const char *weft_request_header(const char *name) {
    if (!current.headers) {
        current.header_count = weft_internal_headers(HTTP(method_incoming_request_headers)(current.request), &current.headers);
    }
    for (size_t at = 0; at < current.header_count; at++) {
        if (strcasecmp(current.headers[at].name, name) == 0) return current.headers[at].value;
    }
    return NULL;
}

bool weft_request_body(weft_bytes *all) {
    HTTP(own_incoming_body_t) body;
    *all = (weft_bytes){0};
    if (!HTTP(method_incoming_request_consume)(current.request, &body)) return weft_internal_failure("the body was already read");
    return weft_internal_read(body, all);
}

// Decodes a part of a query. A `%` without two hexadecimal digits stays as it is, as in browsers.
static weft_bytes decode(const char *text, size_t len) {
    weft_bytes decoded = {weft_internal_resize(NULL, len + 1), 0};
    for (size_t at = 0; at < len; at++) {
        char byte = text[at] == '+' ? ' ' : text[at];
        if (byte == '%' && at + 2 < len && isxdigit((uint8_t)text[at + 1]) && isxdigit((uint8_t)text[at + 2])) {
            byte = (char)strtol((char[]){text[at + 1], text[at + 2], 0}, NULL, 16);
            at += 2;
        }
        decoded.data[decoded.len++] = byte;
    }
    decoded.data[decoded.len] = 0;
    return decoded;
}

void weft_query_parameter(const char *name, weft_bytes *value) {
    *value = (weft_bytes){0};
    for (const char *pair = current.query; *pair && !value->data;) {
        size_t len = strcspn(pair, "&"), name_len = strcspn(pair, "&="), value_at = name_len + (name_len < len);
        weft_bytes own = decode(pair, name_len);
        if (own.len == strlen(name) && strcmp(own.data, name) == 0) *value = decode(pair + value_at, len - value_at);
        free(own.data);
        pair += len + (pair[len] == '&');
    }
}

bool weft_set_status(int status) {
    if (current.is_sent) return weft_internal_failure("the status was already sent");
    if (status < 200 || status > 999) return weft_internal_failure("%d is not the status of a final response", status);
    current.status = (uint16_t)status;
    return true;
}

bool weft_set_header(const char *name, const char *value) {
    if (current.is_sent) return weft_internal_failure("the headers were already sent");
    if (!weft_internal_add_header(current.fields, name, value)) return false;
    current.has_length |= strcasecmp(name, "content-length") == 0;
    return true;
}

static void send_head(void) {
    HTTP(own_outgoing_response_t) response = HTTP(constructor_outgoing_response)(current.fields);
    if (current.status != 200) HTTP(method_outgoing_response_set_status_code)(HTTP(borrow_outgoing_response)(response), current.status);
    HTTP(method_outgoing_response_body)(HTTP(borrow_outgoing_response)(response), &current.body);
    HTTP(static_response_outparam_set)(current.to, &(HTTP(result_own_outgoing_response_error_code_t)){.val.ok = response});
    HTTP(method_outgoing_body_write)(HTTP(borrow_outgoing_body)(current.body), &current.stream);
    current.is_sent = true;
}

bool weft_flush(void) {
    if (!current.is_sent) send_head();
    size_t len = current.buffered;
    current.buffered = 0;
    return current.is_head || weft_internal_write(current.stream, buffer, len);
}

bool weft_write(const void *data, size_t len) {
    for (size_t at = 0, count; at < len; at += count) {
        if (current.buffered == BUFFER_LEN && !weft_flush()) return false;
        count = len - at < BUFFER_LEN - current.buffered ? len - at : BUFFER_LEN - current.buffered;
        memcpy(buffer + current.buffered, (const char *)data + at, count);
        current.buffered += count;
    }
    return true;
}

bool weft_printf(const char *format, ...) {
    va_list arguments;
    va_start(arguments, format);
    weft_bytes text = weft_internal_format(format, arguments);
    va_end(arguments);
    bool is_written = weft_write(text.data, text.len);
    free(text.data);
    return is_written;
}

static void finish(void) {
    // The host adds the length of a complete body, but it never sees the body of a response to HEAD.
    if (current.is_head && !current.is_sent && !current.has_length && current.buffered > 0) {
        char length[12];
        snprintf(length, sizeof length, "%zu", current.buffered);
        weft_set_header("content-length", length);
    }
    weft_flush();
    STREAMS(output_stream_drop_own)(current.stream);
    // A wrong Content-Length is the only error, and the client sees it as a broken body.
    HTTP(error_code_t) error;
    HTTP(static_outgoing_body_finish)(current.body, NULL, &error);
}

void exports_wasi_http_incoming_handler_handle(HTTP(own_incoming_request_t) own, HTTP(own_response_outparam_t) to) {
    // These are in the order of the cases of `method`.
    static const char *const methods[] = {"GET", "HEAD", "POST", "PUT", "DELETE", "CONNECT", "OPTIONS", "TRACE", "PATCH"};
    HTTP(borrow_incoming_request_t) request = HTTP(borrow_incoming_request)(own);
    HTTP(method_t) method;
    HTTP(method_incoming_request_method)(request, &method);
    char *other = method.tag == WASI_HTTP_TYPES_METHOD_OTHER ? weft_internal_take(method.val.other.ptr, method.val.other.len).data : NULL;
    actor_string_t target = {0};
    if (!HTTP(method_incoming_request_path_with_query)(request, &target)) target.len = 0;
    char *path = weft_internal_take(target.ptr, target.len).data, *query = path + strcspn(path, "?");
    if (*query) *query++ = 0;

    current = (struct exchange){.request = request, .query = query, .to = to, .fields = HTTP(constructor_fields)(), .status = 200};
    current.is_head = method.tag == WASI_HTTP_TYPES_METHOD_HEAD;
    weft_handle(&(weft_request){other ? other : methods[method.tag], path, query});
    finish();
    fflush(stdout);

    weft_internal_headers_free(current.headers, current.header_count);
    free(path);
    free(other);
    HTTP(incoming_request_drop_own)(own);
}
