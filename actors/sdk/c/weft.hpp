// The SDK for actors in C++: HTTP, key-value and SQL. A failed operation throws weft::Error.
//
// It wraps weft.h, whose functions you can also call, for example to stream a response.
#pragma once

#include <cstdlib>
#include <optional>
#include <stdexcept>
#include <string>
#include <string_view>
#include <utility>
#include <variant>
#include <vector>

#include "actor.h"
#include "weft.h"

namespace weft {

struct Error : std::runtime_error {
    using std::runtime_error::runtime_error;
};

namespace detail {

inline void check(bool succeeded) {
    if (!succeeded) throw Error{weft_error()};
}

// The functions of weft.h would cut a string at its first NUL.
inline const char *c_str(const std::string &text) {
    if (text.contains('\0')) throw Error{"a key, a header, a URL or a statement must not contain NUL"};
    return text.c_str();
}

inline std::optional<std::string> take(weft_bytes bytes) {
    if (!bytes.data) return std::nullopt;
    std::string text{bytes.data, bytes.len};
    std::free(bytes.data);
    return text;
}

} // namespace detail

// Copies a string of the generated bindings, and frees it. Use this for the arguments of your exports, and for the results of imports.
inline std::string take(actor_string_t *string) {
    std::string text{reinterpret_cast<const char *>(string->ptr), string->len};
    actor_string_free(string);
    return text;
}

// Copies a text into a string for the result of an export. The bindings free that string.
inline actor_string_t give(std::string_view text) {
    auto *copy = static_cast<char *>(text.empty() ? nullptr : std::malloc(text.size()));
    if (!text.empty() && !copy) weft_fail("the actor is out of memory: raise its `limits.memory`");
    return {reinterpret_cast<uint8_t *>(copy), text.copy(copy, text.size())};
}

// Refers to a text without copying it, for the argument of an import.
inline actor_string_t lend(std::string_view text) { return {reinterpret_cast<uint8_t *>(const_cast<char *>(text.data())), text.size()}; }

using Headers = std::vector<std::pair<std::string, std::string>>;

class Request {
  public:
    explicit Request(const weft_request &request) : request_{request} {}

    std::string_view method() const { return request_.method; }
    // The path as the client sent it, with its percent-encoding.
    std::string_view path() const { return request_.path; }
    // The text after `?`.
    std::string_view query() const { return request_.query; }

    // The decoded value of a parameter of the query.
    std::optional<std::string> parameter(const std::string &name) const {
        weft_bytes value;
        weft_query_parameter(detail::c_str(name), &value);
        return detail::take(value);
    }

    // The first header with this name, in any letter case.
    std::optional<std::string_view> header(const std::string &name) const {
        const char *value = weft_request_header(detail::c_str(name));
        return value ? std::optional<std::string_view>{value} : std::nullopt;
    }

    // The whole body, which the first call reads.
    const std::string &body() {
        if (!body_) {
            weft_bytes bytes;
            detail::check(weft_request_body(&bytes));
            body_ = detail::take(bytes);
        }
        return *body_;
    }

  private:
    const weft_request &request_;
    std::optional<std::string> body_;
};

struct Response {
    int status = 200;
    Headers headers = {};
    std::string body = {};
};

// Your handler of requests. An exception that leaves it is logged, and the client gets status 500.
Response handle(Request &request);

// Sends a request through the link wasi:http/outgoing-handler, and reads the whole response.
inline Response fetch(const std::string &method, const std::string &url, const Headers &headers = {}, std::string_view body = {}) {
    std::vector<weft_header> sent;
    for (const auto &[name, value] : headers) sent.push_back({detail::c_str(name), detail::c_str(value)});
    weft_response got;
    detail::check(weft_fetch(detail::c_str(method), detail::c_str(url), sent.data(), sent.size(), body.data(), body.size(), &got));
    Response response{.status = got.status, .body = {got.body.data, got.body.len}};
    for (size_t at = 0; at < got.header_count; at++) response.headers.emplace_back(got.headers[at].name, got.headers[at].value);
    weft_response_free(&got);
    return response;
}

// A set of keys in the store that the link wasi:keyvalue names.
struct Bucket {
    std::string name = "default";

    std::optional<std::string> get(const std::string &key) const {
        weft_bytes value;
        detail::check(weft_kv_get(detail::c_str(name), detail::c_str(key), &value));
        return detail::take(value);
    }

    void set(const std::string &key, std::string_view value) const {
        detail::check(weft_kv_set(detail::c_str(name), detail::c_str(key), value.data(), value.size()));
    }

    void remove(const std::string &key) const { detail::check(weft_kv_delete(detail::c_str(name), detail::c_str(key))); }

    // Atomically adds `delta` to a counter that starts at 0, and returns the new count.
    uint64_t increment(const std::string &key, uint64_t delta = 1) const {
        uint64_t count;
        detail::check(weft_kv_increment(detail::c_str(name), detail::c_str(key), delta, &count));
        return count;
    }

    std::vector<std::string> keys() const {
        std::vector<std::string> all;
        auto add = [](const char *key, void *all) {
            static_cast<std::vector<std::string> *>(all)->emplace_back(key);
            return true;
        };
        detail::check(weft_kv_keys(detail::c_str(name), add, &all));
        return all;
    }
};

// The database that the link weft:sql names. Parameters are written $1, $2 and so on.
namespace sql {

using Blob = std::vector<uint8_t>;
// A parameter, or one field of a row. The alternatives are in the order of weft_kind.
using Value = std::variant<std::nullptr_t, bool, int64_t, double, std::string, Blob>;

struct Rows {
    std::vector<std::string> columns;
    std::vector<std::vector<Value>> rows;
};

namespace detail {

using namespace weft::detail;

inline std::vector<weft_value> parameters(const std::vector<Value> &values) {
    std::vector<weft_value> all;
    for (const Value &value : values) {
        weft_value own = weft_null();
        if (auto *boolean = std::get_if<bool>(&value)) own = weft_boolean(*boolean);
        if (auto *integer = std::get_if<int64_t>(&value)) own = weft_integer(*integer);
        if (auto *real = std::get_if<double>(&value)) own = weft_real(*real);
        if (auto *text = std::get_if<std::string>(&value)) own = weft_blob(text->data(), text->size());
        if (auto *blob = std::get_if<Blob>(&value)) own = weft_blob(blob->data(), blob->size());
        own.kind = static_cast<weft_kind>(value.index());
        all.push_back(own);
    }
    return all;
}

inline Value field(const weft_value &value) {
    switch (value.kind) {
    case WEFT_BOOLEAN: return value.boolean;
    case WEFT_INTEGER: return value.integer;
    case WEFT_REAL: return value.real;
    case WEFT_TEXT: return std::string{value.bytes.data, value.bytes.len};
    case WEFT_BLOB: return Blob(value.bytes.data, value.bytes.data + value.bytes.len);
    default: return nullptr;
    }
}

inline Rows take_rows(weft_rows &got) {
    Rows result{{got.columns, got.columns + got.column_count}, std::vector<std::vector<Value>>(got.row_count)};
    for (size_t at = 0; at < got.row_count * got.column_count; at++) {
        result.rows[at / got.column_count].push_back(field(got.values[at]));
    }
    weft_rows_free(&got);
    return result;
}

} // namespace detail

inline Rows query(const std::string &statement, const std::vector<Value> &values = {}) {
    weft_rows got;
    detail::check(weft_sql_query(detail::c_str(statement), detail::parameters(values).data(), values.size(), &got));
    return detail::take_rows(got);
}

// Returns the number of changed rows.
inline uint64_t execute(const std::string &statement, const std::vector<Value> &values = {}) {
    uint64_t changed;
    detail::check(weft_sql_execute(detail::c_str(statement), detail::parameters(values).data(), values.size(), &changed));
    return changed;
}

// Makes a parameter that is an array of Postgres, as in `id = ANY($1)`.
inline Value array(const std::vector<Value> &elements) {
    return *weft::detail::take(weft_array(detail::parameters(elements).data(), elements.size()).bytes);
}

// The fields with which Postgres has rejected a statement. They can quote the values of rows. `code` is the SQLSTATE.
struct ServerError {
    std::string code, message, detail, hint, schema, table, column, constraint;
};

// Call it right after an operation has thrown, and before its transaction ends.
inline std::optional<ServerError> server_error() {
    weft_server_error got;
    if (!weft_sql_server_error(&got)) return std::nullopt;

    auto text = [](const char *field) { return field ? field : ""; };
    ServerError error{got.code,         got.message,     text(got.detail), text(got.hint),
                      text(got.schema), text(got.table), text(got.column), text(got.constraint)};
    weft_server_error_free(&got);
    return error;
}

// One statement of a batch.
struct Statement {
    std::string text;
    std::vector<Value> values = {};
    bool returns_rows = false;
};

// Sends statements together, and runs them as one transaction. Each outcome is the rows, or the number of changed rows.
inline std::vector<std::variant<Rows, uint64_t>> batch(const std::vector<Statement> &statements) {
    std::vector<std::vector<weft_value>> parameters(statements.size());
    std::vector<weft_rows> rows(statements.size());
    std::vector<weft_statement> all;
    for (const auto &[text, values, returns_rows] : statements) {
        size_t at = all.size();
        parameters[at] = detail::parameters(values);
        all.push_back({detail::c_str(text), parameters[at].data(), values.size(), returns_rows ? &rows[at] : nullptr, 0});
    }
    detail::check(weft_sql_batch(all.data(), all.size()));
    std::vector<std::variant<Rows, uint64_t>> outcomes;
    for (const weft_statement &done : all) {
        if (done.rows) outcomes.emplace_back(detail::take_rows(*done.rows));
        else outcomes.emplace_back(done.changed);
    }
    return outcomes;
}

// While this object exists, all statements form one transaction. Its destructor rolls back, unless commit() was called.
class Transaction {
  public:
    Transaction() { detail::check(weft_sql_begin()); }
    Transaction(const Transaction &) = delete;
    Transaction &operator=(const Transaction &) = delete;

    ~Transaction() {
        if (is_open_) weft_sql_rollback();
    }

    void commit() {
        is_open_ = false;
        detail::check(weft_sql_commit());
    }

  private:
    bool is_open_ = true;
};

} // namespace sql
} // namespace weft
