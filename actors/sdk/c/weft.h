// The SDK for actors in C: HTTP, key-value and SQL.
//
// A function that returns bool returns false if it fails, and weft_error() then says why. Strings are UTF-8 and end with NUL.
// The host resets an actor's memory after each invocation, so you need to free results only in long loops, or if the actor
// sets `limits.reuse`.
#ifndef WEFT_H
#define WEFT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

// Bytes with their length. If the SDK returns them, a NUL follows them, and free(data) releases them.
typedef struct {
    char *data;
    size_t len;
} weft_bytes;

// Returns the reason for the last failure. The string is valid until the next failure.
const char *weft_error(void);
// Logs the message, and ends the invocation as a failure.
__attribute__((noreturn)) void weft_fail(const char *message);
// Like sprintf, but allocates the result.
__attribute__((format(printf, 1, 2))) weft_bytes weft_format(const char *format, ...);

// ---- Serving HTTP

typedef struct {
    const char *name;
    const char *value;
} weft_header;

typedef struct {
    const char *method;
    // The path as the client sent it, with its percent-encoding.
    const char *path;
    // The text after `?`, or an empty string.
    const char *query;
} weft_request;

// Your handler of requests. The response ends when the handler returns.
void weft_handle(const weft_request *request);

// Returns the first header of the request with this name in any letter case, or NULL. Do not free the string.
const char *weft_request_header(const char *name);
// Reads the whole body of the request. Call it at most once.
bool weft_request_body(weft_bytes *body);
// Finds a parameter of the request's query, and decodes it. `value->data` is NULL if the query has no such parameter.
void weft_query_parameter(const char *name, weft_bytes *value);

// Sets the status of the response, which is 200 by default. The status and the headers must precede the first flush.
bool weft_set_status(int status);
// Adds a header to the response.
bool weft_set_header(const char *name, const char *value);
// Appends to the body of the response. The SDK flushes the response whenever it has collected 32 KiB.
bool weft_write(const void *data, size_t len);
// Like weft_write, with the format of printf.
__attribute__((format(printf, 1, 2))) bool weft_printf(const char *format, ...);
// Sends the status, the headers and the body so far. It fails if the client has left.
bool weft_flush(void);

// ---- Sending HTTP requests, through the link wasi:http/outgoing-handler

typedef struct {
    int status;
    weft_header *headers;
    size_t header_count;
    weft_bytes body;
} weft_response;

// Sends a request, and reads the whole response. `headers` and `body` can be NULL.
bool weft_fetch(const char *method, const char *url, const weft_header *headers, size_t header_count, const void *body,
                size_t body_len, weft_response *response);
void weft_response_free(weft_response *response);

// ---- Key-value, through the link wasi:keyvalue. Most actors use only the bucket "default".

// Reads the value of a key. `value->data` is NULL if the key does not exist.
bool weft_kv_get(const char *bucket, const char *key, weft_bytes *value);
bool weft_kv_set(const char *bucket, const char *key, const void *value, size_t len);
// Removes a key. It succeeds if the key does not exist.
bool weft_kv_delete(const char *bucket, const char *key);
// Atomically adds `delta` to a counter that starts at 0, and stores the new count in `count`.
bool weft_kv_increment(const char *bucket, const char *key, uint64_t delta, uint64_t *count);
// Calls `visit` for each key of the bucket, until it returns false.
bool weft_kv_keys(const char *bucket, bool (*visit)(const char *key, void *context), void *context);

// ---- SQL, through the link weft:sql. Parameters are written $1, $2 and so on.

typedef enum { WEFT_NULL, WEFT_BOOLEAN, WEFT_INTEGER, WEFT_REAL, WEFT_TEXT, WEFT_BLOB } weft_kind;

// A parameter, or one field of a row.
typedef struct {
    weft_kind kind;
    union {
        bool boolean;
        int64_t integer;
        double real;
        // The content of a text or a blob.
        weft_bytes bytes;
    };
} weft_value;

// These make parameters. They do not copy their argument.
weft_value weft_null(void);
weft_value weft_boolean(bool value);
weft_value weft_integer(int64_t value);
weft_value weft_real(double value);
weft_value weft_text(const char *text);
weft_value weft_blob(const void *data, size_t len);
// Makes an array of Postgres, as in `id = ANY($1)`. It allocates the parameter's text, which free(bytes.data) releases.
weft_value weft_array(const weft_value *elements, size_t count);

typedef struct {
    char **columns;
    size_t column_count;
    // The field in column c of row r is values[r * column_count + c].
    weft_value *values;
    size_t row_count;
} weft_rows;

bool weft_sql_query(const char *statement, const weft_value *parameters, size_t count, weft_rows *rows);
// Runs a statement, and stores the number of changed rows in `changed` unless that is NULL.
bool weft_sql_execute(const char *statement, const weft_value *parameters, size_t count, uint64_t *changed);
void weft_rows_free(weft_rows *rows);
// All statements between begin and commit form one transaction. The end of the invocation rolls back an open transaction.
bool weft_sql_begin(void);
bool weft_sql_commit(void);
bool weft_sql_rollback(void);

// One statement of a batch.
typedef struct {
    const char *text;
    const weft_value *parameters;
    size_t count;
    // Receives the rows of a query. If it is NULL, `changed` receives the number of changed rows.
    weft_rows *rows;
    uint64_t changed;
} weft_statement;

// Sends statements together, and runs them as one transaction. The text of an error names the index of its statement.
bool weft_sql_batch(weft_statement *statements, size_t count);

// The fields with which Postgres has rejected a statement. They can quote the values of rows. A missing field is NULL.
typedef struct {
    // `code` is the SQLSTATE, such as "23505".
    char *code, *message, *detail, *hint, *schema, *table, *column, *constraint;
} weft_server_error;

// Call it right after a function for SQL has failed. It returns false unless Postgres has described that failure.
//
bool weft_sql_server_error(weft_server_error *error);
void weft_server_error_free(weft_server_error *error);

#ifdef __cplusplus
}
#endif
#endif
