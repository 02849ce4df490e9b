//! This actor uses each part of the SDK for Zig. tests/it/project/languages.rs checks its responses.

const std = @import("std");
const actor = @import("actor");
const weft = @import("weft");

comptime {
    weft.serve(handle);
}

extern fn arc4random() u32;

fn handle(request: weft.Request) !void {
    const Route = enum { echo, kv, sql, postgres, fetch, call, random, crash, special };
    const q = request.parameter("q") orelse "";
    switch (std.meta.stringToEnum(Route, request.path[1..]) orelse return weft.setStatus(404)) {
        .echo => {
            const body = try request.body();
            try weft.setStatus(201);
            const parts = .{ request.method, request.header("X-Test") orelse "", q };
            try weft.setHeader("x-seen", try std.fmt.allocPrint(weft.allocator, "{s} {s} {s}", parts));
            try weft.write(body);
        },
        .kv => {
            const bucket = weft.Bucket.default;
            // The pointer of an empty allocation is outside the memory.
            try bucket.set("gone", try weft.allocator.alloc(u8, 0));
            try bucket.delete("gone");
            try bucket.set("word", "é");
            const count = try bucket.increment("count", 2);
            try weft.print("{s} {d} {d} {}", .{ (try bucket.get("word")).?, count, (try bucket.keys()).len, try bucket.get("gone") == null });
        },
        .sql => {
            for ([_]bool{ false, true }) |commits| {
                try weft.sql.begin();
                _ = try weft.sql.execute("INSERT INTO visits (path) VALUES ($1)", &.{.{ .text = "it's" }});
                try if (commits) weft.sql.commit() else weft.sql.rollback();
            }
            var found: weft.sql.Rows = undefined;
            var batch = [_]weft.sql.Statement{ .{ .text = "UPDATE visits SET path = path" }, .{ .text = "SELECT $1", .values = &.{.{ .real = 5 }}, .rows = &found } };
            try weft.sql.batch(&batch);
            defer found.deinit();
            if (batch[0].changed != 1 or found.get(0, 0).real != 5) return weft.write("wrong batch");
            var rows = try weft.sql.query("SELECT max(path), count(*), $1 / 2, NULL FROM visits", &.{.{ .real = 5 }});
            defer rows.deinit();
            try weft.print("{s} {d} {d} {}", .{ rows.get(0, 0).text, rows.get(0, 1).integer, rows.get(0, 2).real, rows.get(0, 3) == .null });
            _ = weft.sql.query("SELECT * FROM nowhere", &.{}) catch try weft.print(" {s}", .{weft.lastError()});
        },
        .postgres => {
            try weft.sql.begin();
            for ([_][]const u8{ "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ", "CREATE TABLE seats (id int PRIMARY KEY)", "SAVEPOINT a" }) |statement| {
                _ = try weft.sql.execute(statement, &.{});
            }
            _ = weft.sql.execute("INSERT INTO seats VALUES (1), (1)", &.{}) catch 0;
            var server = weft.sql.serverError().?;
            defer server.deinit();
            _ = try weft.sql.execute("ROLLBACK TO a", &.{});

            const texts = try weft.sql.array(&.{ .{ .text = "a,\"\\" }, .null, .{ .text = "NULL" }, .{ .integer = 7 } });
            const blobs = try weft.sql.array(&.{.{ .blob = "\x00\xff" }});
            const rows = try weft.sql.query("SELECT current_setting('transaction_isolation'), $1::text[]::text, $2::bytea[]::text", &.{ texts, blobs });
            try weft.print("{s} {s} {s} {s} {s}", .{ server.code, server.detail.?, rows.get(0, 0).text, rows.get(0, 1).text, rows.get(0, 2).text });
        },
        .fetch => {
            var response = weft.fetch("POST", q, &.{}, "sent") catch return weft.write(weft.lastError());
            defer response.deinit();
            try weft.print("{d} {s}", .{ response.status, response.body });
        },
        .call => {
            var name = weft.list(actor.actor_string_t, try weft.allocator.alloc(u8, 0));
            var text: actor.actor_string_t = undefined;
            var reason: actor.actor_string_t = undefined;
            if (actor.app_shop_short_codes_greet(&name, &text, &reason)) return error.EmptyNameAccepted;
            name = weft.list(actor.actor_string_t, "Zoë");
            if (!actor.app_shop_short_codes_greet(&name, &text, &reason)) return error.CallFailed;
            try weft.write(weft.slice(&text));
        },
        .random => try weft.print("{d} {d}", .{ arc4random(), arc4random() }),
        .crash => @panic("the reason for the crash"),
        .special => {
            try weft.write("flu");
            try weft.flush();
            try weft.write("shed");
        },
    }
}
