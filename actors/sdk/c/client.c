// Sends HTTP requests.
#include <stdio.h>
#include <strings.h>

#include "internal.h"

static bool request_failure(HTTP(error_code_t) *code) {
    switch (code->tag) {
    case WASI_HTTP_TYPES_ERROR_CODE_HTTP_REQUEST_DENIED:
    case WASI_HTTP_TYPES_ERROR_CODE_DESTINATION_IP_PROHIBITED:
        return weft_internal_failure("the request was denied: add its server to `allow` of the link wasi:http/outgoing-handler");
    case WASI_HTTP_TYPES_ERROR_CODE_DNS_TIMEOUT:
    case WASI_HTTP_TYPES_ERROR_CODE_CONNECTION_TIMEOUT:
    case WASI_HTTP_TYPES_ERROR_CODE_CONNECTION_READ_TIMEOUT:
    case WASI_HTTP_TYPES_ERROR_CODE_HTTP_RESPONSE_TIMEOUT:
        return weft_internal_failure("the request timed out");
    case WASI_HTTP_TYPES_ERROR_CODE_DNS_ERROR:
    case WASI_HTTP_TYPES_ERROR_CODE_DESTINATION_NOT_FOUND:
        return weft_internal_failure("the name of the server was not found");
    case WASI_HTTP_TYPES_ERROR_CODE_CONNECTION_REFUSED:
        return weft_internal_failure("the connection was refused");
    case WASI_HTTP_TYPES_ERROR_CODE_TLS_PROTOCOL_ERROR:
    case WASI_HTTP_TYPES_ERROR_CODE_TLS_CERTIFICATE_ERROR:
    case WASI_HTTP_TYPES_ERROR_CODE_TLS_ALERT_RECEIVED:
        return weft_internal_failure("the TLS handshake failed");
    default:
        return weft_internal_failure("the request failed with case %d of error-code in wasi:http/types", code->tag);
    }
}

static bool set_target(HTTP(borrow_outgoing_request_t) request, const char *method, const char *url) {
    bool is_secure = strncasecmp(url, "https://", 8) == 0;
    if (!is_secure && strncasecmp(url, "http://", 7) != 0) return weft_internal_failure("the URL must begin with http:// or https://");
    const char *host = url + (is_secure ? 8 : 7), *rest = host + strcspn(host, "/?#");
    weft_bytes target = weft_format("%s%.*s", *rest == '/' ? "" : "/", (int)strcspn(rest, "#"), rest);
    HTTP(scheme_t) scheme = {.tag = is_secure ? WASI_HTTP_TYPES_SCHEME_HTTPS : WASI_HTTP_TYPES_SCHEME_HTTP};
    HTTP(method_t) named = {.tag = WASI_HTTP_TYPES_METHOD_OTHER};
    actor_string_t authority, path;
    bool is_valid = weft_internal_string(method, strlen(method), &named.val.other) &&
                    weft_internal_string(host, (size_t)(rest - host), &authority) &&
                    weft_internal_string(target.data, target.len, &path) &&
                    HTTP(method_outgoing_request_set_method)(request, &named) &&
                    HTTP(method_outgoing_request_set_scheme)(request, &scheme) &&
                    HTTP(method_outgoing_request_set_authority)(request, &authority) &&
                    HTTP(method_outgoing_request_set_path_with_query)(request, &path);
    free(target.data);
    return is_valid || weft_internal_failure("the method or the URL is not valid");
}

static bool add_headers(HTTP(own_fields_t) fields, const weft_header *headers, size_t count, size_t body_len) {
    for (size_t at = 0; at < count; at++) {
        // The length always comes from the body.
        if (strcasecmp(headers[at].name, "content-length") == 0) continue;
        if (!weft_internal_add_header(fields, headers[at].name, headers[at].value)) return false;
    }
    char length[12];
    snprintf(length, sizeof length, "%zu", body_len);
    return body_len == 0 || weft_internal_add_header(fields, "content-length", length);
}

// If the server stops reading, its response or the error of the request says why.
static void send_body(HTTP(own_outgoing_body_t) body, const void *data, size_t len) {
    STREAMS(own_output_stream_t) stream;
    HTTP(error_code_t) error;
    HTTP(method_outgoing_body_write)(HTTP(borrow_outgoing_body)(body), &stream);
    weft_internal_write(stream, data, len);
    STREAMS(output_stream_drop_own)(stream);
    HTTP(static_outgoing_body_finish)(body, NULL, &error);
}

static bool receive(HTTP(own_future_incoming_response_t) future, weft_response *response) {
    wasi_io_poll_own_pollable_t pollable = HTTP(method_future_incoming_response_subscribe)(HTTP(borrow_future_incoming_response)(future));
    wasi_io_poll_method_pollable_block(wasi_io_poll_borrow_pollable(pollable));
    wasi_io_poll_pollable_drop_own(pollable);
    HTTP(result_result_own_incoming_response_error_code_void_t) answer;
    HTTP(method_future_incoming_response_get)(HTTP(borrow_future_incoming_response)(future), &answer);
    HTTP(future_incoming_response_drop_own)(future);
    if (answer.val.ok.is_err) return request_failure(&answer.val.ok.val.err);

    HTTP(borrow_incoming_response_t) incoming = HTTP(borrow_incoming_response)(answer.val.ok.val.ok);
    HTTP(own_incoming_body_t) body;
    response->status = HTTP(method_incoming_response_status)(incoming);
    response->header_count = weft_internal_headers(HTTP(method_incoming_response_headers)(incoming), &response->headers);
    HTTP(method_incoming_response_consume)(incoming, &body);
    bool is_complete = weft_internal_read(body, &response->body);
    HTTP(incoming_response_drop_own)(answer.val.ok.val.ok);
    if (!is_complete) weft_response_free(response);
    return is_complete;
}

bool weft_fetch(const char *method, const char *url, const weft_header *headers, size_t header_count, const void *data,
                size_t len, weft_response *response) {
    *response = (weft_response){0};
    HTTP(own_fields_t) fields = HTTP(constructor_fields)();
    bool has_headers = add_headers(fields, headers, header_count, len);
    HTTP(own_outgoing_request_t) request = HTTP(constructor_outgoing_request)(fields);
    if (!has_headers || !set_target(HTTP(borrow_outgoing_request)(request), method, url)) {
        HTTP(outgoing_request_drop_own)(request);
        return false;
    }
    HTTP(own_outgoing_body_t) body;
    HTTP(own_future_incoming_response_t) future;
    HTTP(error_code_t) error;
    HTTP(method_outgoing_request_body)(HTTP(borrow_outgoing_request)(request), &body);
    if (!wasi_http_outgoing_handler_handle(request, NULL, &future, &error)) {
        HTTP(outgoing_body_drop_own)(body);
        return request_failure(&error);
    }
    send_body(body, data, len);
    return receive(future, response);
}

void weft_response_free(weft_response *response) {
    weft_internal_headers_free(response->headers, response->header_count);
    free(response->body.data);
    *response = (weft_response){0};
}
