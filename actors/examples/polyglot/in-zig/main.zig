const std = @import("std");
const actor = @import("actor");
const weft = @import("weft");

export fn exports_app_actors_in_zig_visit(path: *actor.actor_string_t, result: *actor.actor_string_t) void {
    defer actor.actor_string_free(path);
    const text = std.fmt.allocPrint(weft.allocator, "{s}, Zig", .{weft.slice(path)}) catch @panic("out of memory");
    defer weft.allocator.free(text);
    var longer = weft.list(actor.actor_string_t, text);
    actor.app_actors_in_rust_visit(&longer, result);
}
