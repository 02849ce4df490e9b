//! The SDK for actors in Zig: HTTP, key-value and SQL. It wraps weft.h.
//!
//! An operation that fails returns `error.Weft`, and `lastError` then says why. The host resets an actor's memory after each
//! invocation, so you need to free results only in long loops, or if the actor sets `limits.reuse`.

const std = @import("std");

/// The allocator of all results. The generated bindings use it too.
pub const allocator = std.heap.c_allocator;

pub const Error = error{ Weft, OutOfMemory };

/// The declarations of weft.h.
const c = struct {
    const String = [*:0]const u8;
    const Bytes = extern struct { data: ?[*]u8, len: usize };
    const RawRequest = extern struct { method: String, path: String, query: String };
    const Header = extern struct { name: String, value: String };
    const RawResponse = extern struct { status: c_int, headers: [*]c.Header, header_count: usize, body: Bytes };
    const Value = extern struct { kind: c_uint, as: extern union { boolean: bool, integer: i64, real: f64, bytes: Bytes } };
    const Rows = extern struct { columns: [*]String, column_count: usize, values: [*]Value, row_count: usize };
    const Statement = extern struct { text: String, parameters: [*]const Value, count: usize, rows: ?*Rows, changed: u64 = 0 };

    extern fn weft_error() String;
    extern fn weft_fail(message: String) noreturn;
    extern fn weft_internal_failure(format: String, ...) bool;
    extern fn weft_request_header(name: String) ?String;
    extern fn weft_request_body(body: *Bytes) bool;
    extern fn weft_query_parameter(name: String, value: *Bytes) void;
    extern fn weft_set_status(status: c_int) bool;
    extern fn weft_set_header(name: String, value: String) bool;
    extern fn weft_write(data: [*]const u8, len: usize) bool;
    extern fn weft_flush() bool;
    extern fn weft_fetch(method: String, url: String, headers: [*]const c.Header, count: usize, body: [*]const u8, len: usize, response: *RawResponse) bool;
    extern fn weft_response_free(response: *RawResponse) void;
    extern fn weft_kv_get(bucket: String, key: String, value: *Bytes) bool;
    extern fn weft_kv_set(bucket: String, key: String, value: [*c]const u8, len: usize) bool;
    extern fn weft_kv_delete(bucket: String, key: String) bool;
    extern fn weft_kv_increment(bucket: String, key: String, delta: u64, count: *u64) bool;
    extern fn weft_kv_keys(bucket: String, visit: *const fn (String, *anyopaque) callconv(.c) bool, context: *anyopaque) bool;
    extern fn weft_sql_query(statement: String, parameters: [*]const Value, count: usize, rows: *Rows) bool;
    extern fn weft_sql_execute(statement: String, parameters: [*]const Value, count: usize, changed: *u64) bool;
    extern fn weft_sql_batch(statements: [*]Statement, count: usize) bool;
    extern fn weft_rows_free(rows: *Rows) void;
    extern fn weft_array(elements: [*]const Value, count: usize) Value;
    extern fn weft_sql_server_error(fields: *sql.ServerError) bool;
    extern fn weft_server_error_free(fields: *sql.ServerError) void;
    extern fn weft_sql_begin() bool;
    extern fn weft_sql_commit() bool;
    extern fn weft_sql_rollback() bool;
};

/// The reason for the last `error.Weft`.
pub fn lastError() []const u8 {
    return std.mem.span(c.weft_error());
}

/// The content of a string or a list of the generated bindings.
pub fn slice(items: anytype) []@TypeOf(items.ptr[0]) {
    return if (items.len == 0) &.{} else items.ptr[0..items.len];
}

/// Makes a string or a list of the generated bindings from a slice, without copying it.
pub fn list(comptime List: type, items: anytype) List {
    return .{ .ptr = pointer(items), .len = items.len };
}

/// The pointer of an empty allocation is outside the memory, and the host would reject it.
fn pointer(items: anytype) [*c]@TypeOf(items[0]) {
    return if (items.len == 0) null else @constCast(&items[0]);
}

fn check(succeeded: bool) Error!void {
    if (!succeeded) return error.Weft;
}

fn owned(bytes: c.Bytes) ?[]u8 {
    return (bytes.data orelse return null)[0..bytes.len];
}

/// Holds the copies of the arguments of one operation.
const Arguments = struct {
    arena: std.heap.ArenaAllocator = .init(allocator),

    fn string(self: *Arguments, text: []const u8) Error!c.String {
        for (text) |byte| if (byte == 0) try check(c.weft_internal_failure("a key, a header, a URL or a statement must not contain NUL"));
        const copy = try self.arena.allocator().allocSentinel(u8, text.len, 0);
        @memcpy(copy, text);
        return copy;
    }
};

// ---- HTTP

pub const Request = struct {
    method: []const u8,
    /// The path as the client sent it, with its percent-encoding.
    path: []const u8,
    /// The text after `?`.
    query: []const u8,

    /// The first header with this name, in any letter case.
    pub fn header(_: Request, name: [:0]const u8) ?[]const u8 {
        return std.mem.span(c.weft_request_header(name) orelse return null);
    }

    /// The decoded value of a parameter of the query.
    pub fn parameter(_: Request, name: [:0]const u8) ?[]u8 {
        var value: c.Bytes = undefined;
        c.weft_query_parameter(name, &value);
        return owned(value);
    }

    /// Reads the whole body. Call this at most once.
    pub fn body(_: Request) Error![]u8 {
        var bytes: c.Bytes = undefined;
        try check(c.weft_request_body(&bytes));
        return owned(bytes).?;
    }
};

/// Makes `handle` the handler of requests. Call this in a `comptime` block. An error of the handler is logged, and the client
/// gets status 500.
pub fn serve(comptime handle: fn (Request) anyerror!void) void {
    const exported = struct {
        fn respond(raw: *const c.RawRequest) callconv(.c) void {
            const span = std.mem.span;
            handle(.{ .method = span(raw.method), .path = span(raw.path), .query = span(raw.query) }) catch |err| {
                const reason: c.String = if (err == error.Weft) c.weft_error() else @errorName(err);
                _ = c.weft_internal_failure("the handler failed: %s", reason);
                c.weft_fail(c.weft_error());
            };
        }
    };
    @export(&exported.respond, .{ .name = "weft_handle" });
}

/// Sets the status of the response, which is 200 by default. The status and the headers must precede the first flush.
pub fn setStatus(status: u16) Error!void {
    try check(c.weft_set_status(status));
}

/// Adds a header to the response.
pub fn setHeader(name: []const u8, value: []const u8) Error!void {
    var args: Arguments = .{};
    defer args.arena.deinit();
    try check(c.weft_set_header(try args.string(name), try args.string(value)));
}

/// Appends to the body of the response. The SDK flushes the response whenever it has collected 32 KiB.
pub fn write(bytes: []const u8) Error!void {
    try check(c.weft_write(bytes.ptr, bytes.len));
}

/// Like `write`, with the format of `std.fmt`.
pub fn print(comptime format: []const u8, values: anytype) Error!void {
    const text = try std.fmt.allocPrint(allocator, format, values);
    defer allocator.free(text);
    try write(text);
}

/// Sends the status, the headers and the body so far.
pub fn flush() Error!void {
    try check(c.weft_flush());
}

pub const Header = struct { name: []const u8, value: []const u8 };

pub const Response = struct {
    status: u16,
    body: []u8,
    raw: c.RawResponse,

    /// The first header with this name, in any letter case.
    pub fn header(self: Response, name: []const u8) ?[]const u8 {
        for (self.raw.headers[0..self.raw.header_count]) |own| {
            if (std.ascii.eqlIgnoreCase(std.mem.span(own.name), name)) return std.mem.span(own.value);
        }
        return null;
    }

    pub fn deinit(self: *Response) void {
        c.weft_response_free(&self.raw);
    }
};

/// Sends a request through the link wasi:http/outgoing-handler, and reads the whole response.
pub fn fetch(method: []const u8, url: []const u8, headers: []const Header, body: []const u8) Error!Response {
    var args: Arguments = .{};
    defer args.arena.deinit();
    const sent = try args.arena.allocator().alloc(c.Header, headers.len);
    for (sent, headers) |*to, from| to.* = .{ .name = try args.string(from.name), .value = try args.string(from.value) };
    var raw: c.RawResponse = undefined;
    try check(c.weft_fetch(try args.string(method), try args.string(url), sent.ptr, sent.len, body.ptr, body.len, &raw));
    return .{ .status = @intCast(raw.status), .body = owned(raw.body).?, .raw = raw };
}

// ---- Stores

/// A set of keys in the store that the link wasi:keyvalue names.
pub const Bucket = struct {
    name: [:0]const u8,

    pub const default: Bucket = .{ .name = "default" };

    /// Returns null if the key does not exist.
    pub fn get(self: Bucket, key: []const u8) Error!?[]u8 {
        var args: Arguments = .{};
        defer args.arena.deinit();
        var value: c.Bytes = undefined;
        try check(c.weft_kv_get(self.name, try args.string(key), &value));
        return owned(value);
    }

    pub fn set(self: Bucket, key: []const u8, value: []const u8) Error!void {
        var args: Arguments = .{};
        defer args.arena.deinit();
        try check(c.weft_kv_set(self.name, try args.string(key), pointer(value), value.len));
    }

    pub fn delete(self: Bucket, key: []const u8) Error!void {
        var args: Arguments = .{};
        defer args.arena.deinit();
        try check(c.weft_kv_delete(self.name, try args.string(key)));
    }

    /// Atomically adds `delta` to a counter that starts at 0, and returns the new count.
    pub fn increment(self: Bucket, key: []const u8, delta: u64) Error!u64 {
        var args: Arguments = .{};
        defer args.arena.deinit();
        var count: u64 = undefined;
        try check(c.weft_kv_increment(self.name, try args.string(key), delta, &count));
        return count;
    }

    pub fn keys(self: Bucket) Error![][]u8 {
        const Found = struct {
            all: std.ArrayList([]u8) = .empty,

            fn add(key: c.String, context: *anyopaque) callconv(.c) bool {
                const found: *@This() = @ptrCast(@alignCast(context));
                const copy = allocator.dupe(u8, std.mem.span(key)) catch @panic("out of memory");
                found.all.append(allocator, copy) catch @panic("out of memory");
                return true;
            }
        };
        var found: Found = .{};
        try check(c.weft_kv_keys(self.name, Found.add, &found));
        return found.all.toOwnedSlice(allocator);
    }
};

/// The database that the link weft:sql names. Parameters are written $1, $2 and so on.
pub const sql = struct {
    /// A parameter, or one field of a row. The cases are in the order of weft_kind.
    pub const Value = union(enum) { null, boolean: bool, integer: i64, real: f64, text: []const u8, blob: []const u8 };

    pub const Rows = struct {
        len: usize,
        raw: c.Rows,

        /// The field in a column of a row.
        pub fn get(self: Rows, row: usize, column: usize) Value {
            const width = self.raw.column_count;
            const field = self.raw.values[0 .. self.len * width][row * width ..][0..width][column];
            return switch (field.kind) {
                1 => .{ .boolean = field.as.boolean },
                2 => .{ .integer = field.as.integer },
                3 => .{ .real = field.as.real },
                4 => .{ .text = owned(field.as.bytes).? },
                5 => .{ .blob = owned(field.as.bytes).? },
                else => .null,
            };
        }

        pub fn deinit(self: *Rows) void {
            c.weft_rows_free(&self.raw);
        }
    };

    fn parameters(args: *Arguments, values: []const Value) Error![*]const c.Value {
        const all = try args.arena.allocator().alloc(c.Value, values.len);
        for (all, values) |*to, from| to.* = .{ .kind = @backingInt(from), .as = switch (from) {
            .null => .{ .integer = 0 },
            .boolean => |value| .{ .boolean = value },
            .integer => |value| .{ .integer = value },
            .real => |value| .{ .real = value },
            .text, .blob => |bytes| .{ .bytes = .{ .data = pointer(bytes), .len = bytes.len } },
        } };
        return all.ptr;
    }

    pub fn query(statement: []const u8, values: []const Value) Error!Rows {
        var args: Arguments = .{};
        defer args.arena.deinit();
        var raw: c.Rows = undefined;
        try check(c.weft_sql_query(try args.string(statement), try parameters(&args, values), values.len, &raw));
        return .{ .len = raw.row_count, .raw = raw };
    }

    /// Returns the number of changed rows.
    pub fn execute(statement: []const u8, values: []const Value) Error!u64 {
        var args: Arguments = .{};
        defer args.arena.deinit();
        var changed: u64 = undefined;
        try check(c.weft_sql_execute(try args.string(statement), try parameters(&args, values), values.len, &changed));
        return changed;
    }

    /// Makes a parameter that is an array of Postgres, as in `id = ANY($1)`. Its text belongs to `allocator`.
    pub fn array(elements: []const Value) Error!Value {
        var args: Arguments = .{};
        defer args.arena.deinit();
        return .{ .text = owned(c.weft_array(try parameters(&args, elements), elements.len).as.bytes).? };
    }

    /// The fields with which Postgres has rejected a statement. They can quote the values of rows.
    pub const ServerError = extern struct {
        /// The SQLSTATE, such as `23505`.
        code: c.String,
        message: c.String,
        detail: ?c.String,
        hint: ?c.String,
        schema: ?c.String,
        table: ?c.String,
        column: ?c.String,
        constraint: ?c.String,

        pub fn deinit(self: *ServerError) void {
            c.weft_server_error_free(self);
        }
    };

    /// Call it right after an operation has failed.
    pub fn serverError() ?ServerError {
        var fields: ServerError = undefined;
        return if (c.weft_sql_server_error(&fields)) fields else null;
    }

    /// One statement of a batch. `rows` receives the rows of a query. Without it, `changed` receives the number of changed rows.
    pub const Statement = struct { text: []const u8, values: []const Value = &.{}, rows: ?*Rows = null, changed: u64 = 0 };

    /// Sends statements together, and runs them as one transaction.
    pub fn batch(statements: []Statement) Error!void {
        var args: Arguments = .{};
        defer args.arena.deinit();
        const all = try args.arena.allocator().alloc(c.Statement, statements.len);
        for (all, statements) |*to, from| to.* = .{
            .text = try args.string(from.text),
            .parameters = try parameters(&args, from.values),
            .count = from.values.len,
            .rows = if (from.rows) |rows| &rows.raw else null,
        };
        try check(c.weft_sql_batch(all.ptr, all.len));
        for (statements, all) |*to, from| {
            to.changed = from.changed;
            if (to.rows) |rows| rows.len = rows.raw.row_count;
        }
    }

    /// All statements until `commit` or `rollback` form one transaction. The end of the invocation rolls it back.
    pub fn begin() Error!void {
        try check(c.weft_sql_begin());
    }

    pub fn commit() Error!void {
        try check(c.weft_sql_commit());
    }

    pub fn rollback() Error!void {
        try check(c.weft_sql_rollback());
    }
};
