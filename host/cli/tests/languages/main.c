// This actor uses each part of the SDK for C. tests/it/project/languages.rs checks its responses.
#include <assert.h>
#include <inttypes.h>
#include <setjmp.h>
#include <stdlib.h>
#include <string.h>

#include "actor.h"
#include "weft.h"

static void check(bool succeeded) {
    if (!succeeded) weft_fail(weft_error());
}

static bool count_key(const char *key, void *count) { return key && ++*(int *)count; }

static void echo(const weft_request *request) {
    weft_bytes body, q;
    const char *test = weft_request_header("X-Test");
    check(weft_request_body(&body));
    weft_query_parameter("q", &q);
    check(weft_set_status(201));
    check(weft_set_header("x-seen", weft_format("%s %s %s", request->method, test ? test : "", q.data ? q.data : "").data));
    check(weft_write(body.data, body.len));
}

static void kv(void) {
    weft_bytes word, gone;
    uint64_t count;
    int keys = 0;
    check(weft_kv_set("default", "gone", "", 0) && weft_kv_delete("default", "gone") && weft_kv_set("default", "word", "é", 2));
    check(weft_kv_increment("default", "count", 2, &count) && weft_kv_keys("default", count_key, &keys));
    check(weft_kv_get("default", "word", &word) && weft_kv_get("default", "gone", &gone));
    weft_printf("%s %" PRIu64 " %d %s", word.data, count, keys, gone.data ? "false" : "true");
}

static void sql(void) {
    const char *insert = "INSERT INTO visits (path) VALUES ($1)";
    weft_value path = weft_text("it's"), five = weft_real(5);
    weft_rows rows;
    check(weft_sql_begin() && weft_sql_execute(insert, &path, 1, NULL) && weft_sql_rollback());
    check(weft_sql_begin() && weft_sql_execute(insert, &path, 1, NULL) && weft_sql_commit());
    weft_statement failing[] = {{insert, &path, 1, NULL, 0}, {"SELECT missing", NULL, 0, &rows, 0}};
    check(!weft_sql_batch(failing, 2) && strstr(weft_error(), "index 1"));
    weft_statement batch[] = {{"UPDATE visits SET path = $1", &path, 1, NULL, 0}, {"SELECT $1", &five, 1, &rows, 0}};
    check(weft_sql_batch(batch, 2) && batch[0].changed == 1 && rows.values[0].real == 5);
    weft_rows_free(&rows);
    check(weft_sql_query("SELECT max(path), count(*), $1 / 2, NULL FROM visits", &five, 1, &rows));
    weft_value *row = rows.values;
    weft_printf("%s %" PRId64 " %.1f %s", row[0].bytes.data, row[1].integer, row[2].real, row[3].kind == WEFT_NULL ? "true" : "false");
    weft_rows_free(&rows);
    if (!weft_sql_query("SELECT * FROM nowhere", NULL, 0, &rows)) weft_printf(" %s", weft_error());
}

static void postgres(void) {
    weft_server_error server;
    check(weft_sql_begin() && weft_sql_execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ", NULL, 0, NULL));
    check(weft_sql_execute("CREATE TABLE seats (id int PRIMARY KEY)", NULL, 0, NULL) && weft_sql_execute("SAVEPOINT a", NULL, 0, NULL));
    check(!weft_sql_execute("INSERT INTO seats VALUES (1), (1)", NULL, 0, NULL) && weft_sql_server_error(&server));
    weft_printf("%s %s", server.code, server.detail);
    weft_server_error_free(&server);
    check(weft_sql_execute("ROLLBACK TO a", NULL, 0, NULL) && !weft_sql_server_error(&server));

    weft_value texts[] = {weft_text("a,\"\\"), weft_null(), weft_text("NULL"), weft_integer(7)}, blob = weft_blob("\0\xff", 2);
    weft_value arrays[] = {weft_array(texts, 4), weft_array(&blob, 1)};
    weft_rows rows;
    check(weft_sql_query("SELECT current_setting('transaction_isolation'), $1::text[]::text, $2::bytea[]::text", arrays, 2, &rows));
    for (size_t at = 0; at < 3; at++) weft_printf(" %s", rows.values[at].bytes.data);
}

static void fetch(void) {
    weft_bytes url;
    weft_response response;
    weft_query_parameter("q", &url);
    if (weft_fetch("POST", url.data, NULL, 0, "sent", 4, &response)) {
        weft_printf("%d %s", response.status, response.body.data);
        weft_response_free(&response);
    } else {
        weft_printf("%s", weft_error());
    }
}

static void call(void) {
    actor_string_t name, text, error;
    actor_string_set(&name, "Zoë");
    if (!app_shop_short_codes_greet(&name, &text, &error)) {
        text = error;
    }
    weft_write(text.ptr, text.len);
}

static void jump(void) {
    static jmp_buf back;
    if (setjmp(back)) {
        weft_printf("longjmp");
    } else {
        longjmp(back, 1);
    }
}

void weft_handle(const weft_request *request) {
    if (!strcmp(request->path, "/echo")) echo(request);
    if (!strcmp(request->path, "/kv")) kv();
    if (!strcmp(request->path, "/sql")) sql();
    if (!strcmp(request->path, "/postgres")) postgres();
    if (!strcmp(request->path, "/fetch")) fetch();
    if (!strcmp(request->path, "/call")) call();
    if (!strcmp(request->path, "/random")) weft_printf("%" PRIu32 " %" PRIu32, arc4random(), arc4random());
    if (!strcmp(request->path, "/crash")) assert(!"the reason for the crash");
    if (!strcmp(request->path, "/special")) jump();
}
