// Shared by the files of the SDK.
#ifndef WEFT_INTERNAL_H
#define WEFT_INTERNAL_H

#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include "actor.h"
#include "weft.h"

#define HTTP(name) wasi_http_types_##name
#define STREAMS(name) wasi_io_streams_##name

// Sets the text of weft_error(), and returns false.
__attribute__((format(printf, 1, 2))) bool weft_internal_failure(const char *format, ...);
weft_bytes weft_internal_format(const char *format, va_list arguments);
// Like realloc, but ends the invocation if memory is exhausted.
void *weft_internal_resize(void *block, size_t len);
// Appends a NUL to bytes that the host has allocated, and takes them over.
weft_bytes weft_internal_take(uint8_t *data, size_t len);
// Wraps a string for the host without copying it. Fails if it is not UTF-8, because the host would end the invocation.
bool weft_internal_string(const char *text, size_t len, actor_string_t *string);

bool weft_internal_add_header(HTTP(own_fields_t) fields, const char *name, const char *value);
// Copies the headers, and drops `fields`. Returns their number.
size_t weft_internal_headers(HTTP(own_fields_t) fields, weft_header **headers);
void weft_internal_headers_free(weft_header *headers, size_t count);
// Reads a body to its end, and drops it.
bool weft_internal_read(HTTP(own_incoming_body_t) body, weft_bytes *all);
bool weft_internal_write(STREAMS(own_output_stream_t) stream, const void *data, size_t len);

#endif
