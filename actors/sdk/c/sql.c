// The SQL database. The cases of weft_kind are in the order of the cases of `value` in weft:sql.
#include <stdio.h>

#include "internal.h"

#define DATABASE(name) weft_sql_database_##name
#define TYPES(name) weft_sql_types_##name
#define BATCHES(name) weft_sql_batch_batches_##name

// The handle is 0 outside a transaction.
static DATABASE(own_transaction_t) transaction;
// Whether the host knows the server's fields for the failure of the last operation, if the server has sent any.
static bool is_described;

weft_value weft_null(void) { return (weft_value){.kind = WEFT_NULL}; }
weft_value weft_boolean(bool value) { return (weft_value){.kind = WEFT_BOOLEAN, .boolean = value}; }
weft_value weft_integer(int64_t value) { return (weft_value){.kind = WEFT_INTEGER, .integer = value}; }
weft_value weft_real(double value) { return (weft_value){.kind = WEFT_REAL, .real = value}; }
weft_value weft_blob(const void *data, size_t len) { return (weft_value){.kind = WEFT_BLOB, .bytes = {(char *)data, len}}; }

weft_value weft_text(const char *text) {
    return text ? (weft_value){.kind = WEFT_TEXT, .bytes = {(char *)text, strlen(text)}} : weft_null();
}

// The message begins with the case of the error, such as `constraint` or `busy`.
static bool sql_failure(TYPES(error_t) *error) {
    static const char *const kinds[] = {"syntax", "constraint", "busy", "deadline-exceeded", "too-large",
                                        "denied", "unavailable", "may-have-committed", "other"};
    actor_string_t text = error->val.other;
    // The server may have described an earlier attempt.
    is_described = error->tag != WEFT_SQL_TYPES_ERROR_UNAVAILABLE && error->tag != WEFT_SQL_TYPES_ERROR_MAY_HAVE_COMMITTED;

    switch (error->tag) {
    case WEFT_SQL_TYPES_ERROR_BUSY:
    case WEFT_SQL_TYPES_ERROR_DEADLINE_EXCEEDED:
    case WEFT_SQL_TYPES_ERROR_MAY_HAVE_COMMITTED:
        return weft_internal_failure("%s", kinds[error->tag]);
    case WEFT_SQL_TYPES_ERROR_CONSTRAINT:
        text = error->val.constraint.message;
    }
    weft_internal_failure("%s: %.*s", kinds[error->tag], (int)text.len, (char *)text.ptr);
    TYPES(error_free)(error);
    return false;
}

// Converts a statement and its parameters. The caller frees `list->ptr`, even after a failure.
static bool convert(const char *statement, const weft_value *values, size_t count, actor_string_t *text, DATABASE(list_value_t) *list) {
    is_described = false;
    *list = (DATABASE(list_value_t)){weft_internal_resize(NULL, count * sizeof *list->ptr), count};
    for (size_t at = 0; at < count; at++) {
        TYPES(value_t) *value = &list->ptr[at];
        weft_value own = values[at];
        value->tag = (uint8_t)own.kind;
        if (own.kind == WEFT_BOOLEAN) value->val.boolean = own.boolean;
        if (own.kind == WEFT_INTEGER) value->val.integer = own.integer;
        if (own.kind == WEFT_REAL) value->val.real = own.real;
        if (own.kind == WEFT_BLOB) value->val.blob = (actor_list_u8_t){(uint8_t *)own.bytes.data, own.bytes.len};
        if (own.kind == WEFT_TEXT && !weft_internal_string(own.bytes.data, own.bytes.len, &value->val.text)) return false;
    }
    return weft_internal_string(statement, strlen(statement), text);
}

static weft_value take_field(TYPES(value_t) *field) {
    weft_value own = {.kind = (weft_kind)field->tag};
    if (own.kind == WEFT_BOOLEAN) own.boolean = field->val.boolean;
    if (own.kind == WEFT_INTEGER) own.integer = field->val.integer;
    if (own.kind == WEFT_REAL) own.real = field->val.real;
    if (own.kind == WEFT_TEXT) own.bytes = weft_internal_take(field->val.text.ptr, field->val.text.len);
    if (own.kind == WEFT_BLOB) own.bytes = weft_internal_take(field->val.blob.ptr, field->val.blob.len);
    return own;
}

static weft_rows take_rows(TYPES(result_set_t) *set) {
    size_t width = set->columns.len;
    weft_rows rows = {weft_internal_resize(NULL, width * sizeof *rows.columns), width,
                      weft_internal_resize(NULL, width * set->rows.len * sizeof *rows.values), set->rows.len};
    for (size_t column = 0; column < width; column++) {
        rows.columns[column] = weft_internal_take(set->columns.ptr[column].ptr, set->columns.ptr[column].len).data;
    }
    for (size_t row = 0; row < rows.row_count && width; row++) {
        for (size_t column = 0; column < width; column++) rows.values[row * width + column] = take_field(&set->rows.ptr[row].ptr[column]);
        free(set->rows.ptr[row].ptr);
    }
    if (width) free(set->columns.ptr);
    if (rows.row_count) free(set->rows.ptr);
    return rows;
}

bool weft_sql_query(const char *statement, const weft_value *parameters, size_t count, weft_rows *rows) {
    actor_string_t text;
    DATABASE(list_value_t) list;
    TYPES(result_set_t) set;
    TYPES(error_t) error;
    bool succeeded = convert(statement, parameters, count, &text, &list) &&
                     ((transaction.__handle ? DATABASE(method_transaction_query)(DATABASE(borrow_transaction)(transaction), &text, &list, &set, &error)
                                            : DATABASE(query)(&text, &list, &set, &error)) ||
                      sql_failure(&error));
    free(list.ptr);
    *rows = succeeded ? take_rows(&set) : (weft_rows){0};
    return succeeded;
}

bool weft_sql_execute(const char *statement, const weft_value *parameters, size_t count, uint64_t *changed) {
    actor_string_t text;
    DATABASE(list_value_t) list;
    uint64_t rows = 0;
    TYPES(error_t) error;
    bool succeeded = convert(statement, parameters, count, &text, &list) &&
                     ((transaction.__handle ? DATABASE(method_transaction_execute)(DATABASE(borrow_transaction)(transaction), &text, &list, &rows, &error)
                                            : DATABASE(execute)(&text, &list, &rows, &error)) ||
                      sql_failure(&error));
    free(list.ptr);
    if (changed) *changed = rows;
    return succeeded;
}

void weft_rows_free(weft_rows *rows) {
    for (size_t at = 0; at < rows->row_count * rows->column_count; at++) {
        if (rows->values[at].kind == WEFT_TEXT || rows->values[at].kind == WEFT_BLOB) free(rows->values[at].bytes.data);
    }
    for (size_t at = 0; at < rows->column_count; at++) free(rows->columns[at]);
    free(rows->columns);
    free(rows->values);
    *rows = (weft_rows){0};
}

bool weft_sql_begin(void) {
    TYPES(error_t) error;
    is_described = false;
    if (transaction.__handle) return weft_internal_failure("a transaction is already open");
    return DATABASE(begin)(&transaction, &error) || sql_failure(&error);
}

static bool end(bool (*how)(DATABASE(own_transaction_t), TYPES(error_t) *)) {
    DATABASE(own_transaction_t) open = transaction;
    TYPES(error_t) error;
    is_described = false;
    if (!open.__handle) return weft_internal_failure("no transaction is open");
    transaction.__handle = 0;
    return how(open, &error) || sql_failure(&error);
}

bool weft_sql_commit(void) { return end(DATABASE(static_transaction_commit)); }
bool weft_sql_rollback(void) { return end(DATABASE(static_transaction_rollback)); }

static bool batch_failure(BATCHES(failure_t) *failure) {
    sql_failure(&failure->cause);
    if (!failure->statement.is_some) return false;
    char *cause = strcpy(weft_internal_resize(NULL, strlen(weft_error()) + 1), weft_error());
    weft_internal_failure("%s (at index %u of the batch)", cause, (unsigned)failure->statement.val);
    free(cause);
    return false;
}

bool weft_sql_batch(weft_statement *statements, size_t count) {
    BATCHES(list_statement_t) list = {weft_internal_resize(NULL, count * sizeof *list.ptr), 0};
    BATCHES(list_outcome_t) outcomes;
    BATCHES(failure_t) failure;
    is_described = false;
    bool succeeded = !transaction.__handle || weft_internal_failure("a batch cannot run while a transaction is open");
    for (; succeeded && list.len < count; list.len++) {
        weft_statement *own = &statements[list.len];
        BATCHES(statement_t) *statement = &list.ptr[list.len];
        DATABASE(list_value_t) values;
        succeeded = convert(own->text, own->parameters, own->count, &statement->text, &values);
        statement->params.ptr = values.ptr;
        statement->params.len = values.len;
        statement->returns_rows = own->rows != NULL;
    }
    succeeded = succeeded && (BATCHES(run)(&list, &outcomes, &failure) || batch_failure(&failure));
    for (size_t at = 0; at < count; at++) {
        weft_statement *own = &statements[at];
        if (own->rows) *own->rows = succeeded ? take_rows(&outcomes.ptr[at].val.rows) : (weft_rows){0};
        own->changed = succeeded && !own->rows ? outcomes.ptr[at].val.changed : 0;
        if (at < list.len) free(list.ptr[at].params.ptr);
    }
    free(list.ptr);
    if (succeeded && count) free(outcomes.ptr);
    return succeeded;
}

static char *take_text(actor_string_t text) { return weft_internal_take(text.ptr, text.len).data; }
static char *take_optional(actor_option_string_t text) { return text.is_some ? take_text(text.val) : NULL; }

bool weft_sql_server_error(weft_server_error *error) {
    weft_sql_errors_server_errors_server_error_t got;
    *error = (weft_server_error){0};
    if (!is_described || !weft_sql_errors_server_errors_last_failure(0, &got)) return false;

    *error = (weft_server_error){take_text(got.code),      take_text(got.message),   take_optional(got.detail), take_optional(got.hint),
                                 take_optional(got.schema), take_optional(got.table), take_optional(got.column), take_optional(got.constraint)};
    return true;
}

void weft_server_error_free(weft_server_error *error) {
    char *fields[] = {error->code, error->message, error->detail, error->hint, error->schema, error->table, error->column, error->constraint};
    for (size_t at = 0; at < sizeof fields / sizeof *fields; at++) free(fields[at]);
    *error = (weft_server_error){0};
}

// The text of a number or of NULL is shorter than this. A text or a blob needs two more characters for each byte.
enum { ELEMENT_LEN_MAX = 32 };

// Writes one element of an array, and returns the end of its text.
static char *write_element(char *to, weft_value value) {
    if (value.kind == WEFT_NULL) return stpcpy(to, "NULL");
    if (value.kind == WEFT_BOOLEAN) return stpcpy(to, value.boolean ? "t" : "f");
    if (value.kind == WEFT_INTEGER) return to + sprintf(to, "%lld", (long long)value.integer);
    if (value.kind == WEFT_REAL) return to + sprintf(to, "%.17g", value.real);

    to = stpcpy(to, value.kind == WEFT_BLOB ? "\"\\\\x" : "\"");
    for (size_t at = 0; at < value.bytes.len; at++) {
        char byte = value.bytes.data[at];
        if (value.kind == WEFT_BLOB) {
            to += sprintf(to, "%02x", (unsigned char)byte);
            continue;
        }
        if (byte == '"' || byte == '\\') *to++ = '\\';
        *to++ = byte;
    }
    return stpcpy(to, "\"");
}

weft_value weft_array(const weft_value *elements, size_t count) {
    size_t room = sizeof "{}" + count * ELEMENT_LEN_MAX;
    for (size_t at = 0; at < count; at++) {
        if (elements[at].kind == WEFT_TEXT || elements[at].kind == WEFT_BLOB) room += 2 * elements[at].bytes.len;
    }

    char *text = weft_internal_resize(NULL, room), *to = stpcpy(text, "{");
    for (size_t at = 0; at < count; at++) to = write_element(stpcpy(to, at ? "," : ""), elements[at]);
    to = stpcpy(to, "}");
    return (weft_value){.kind = WEFT_TEXT, .bytes = {text, (size_t)(to - text)}};
}
