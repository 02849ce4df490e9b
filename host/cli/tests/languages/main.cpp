// This actor uses each part of the SDK for C++. tests/it/project/languages.rs checks its responses.
#include <random>
#include <string>

#include "weft.hpp"

namespace {

// A static constructor runs before the first request.
const std::string insert = std::string{"INSERT INTO visits (path) "} + "VALUES ($1)";

std::string kv() {
    weft::Bucket bucket;
    bucket.set("gone", "");
    bucket.remove("gone");
    bucket.set("word", "é");
    std::string count = std::to_string(bucket.increment("count", 2));
    return *bucket.get("word") + " " + count + " " + std::to_string(bucket.keys().size()) + (bucket.get("gone") ? " false" : " true");
}

std::string use_sql() {
    for (bool commits : {false, true}) {
        weft::sql::Transaction transaction;
        weft::sql::execute(insert, {"it's"});
        if (commits) transaction.commit();
    }
    auto outcomes = weft::sql::batch({{"UPDATE visits SET path = $1", {"it's"}}, {"SELECT $1", {5.0}, true}});
    if (std::get<1>(outcomes[0]) != 1 || std::get<double>(std::get<0>(outcomes[1]).rows.at(0)[0]) != 5) return "wrong batch";
    auto row = weft::sql::query("SELECT max(path), count(*), $1 / 2, NULL FROM visits", {5.0}).rows.at(0);
    std::string text = std::get<std::string>(row[0]) + " " + std::to_string(std::get<int64_t>(row[1])) + " ";
    text += std::to_string(std::get<double>(row[2])).substr(0, 3) + (row[3].index() == 0 ? " true " : " false ");
    try {
        weft::sql::query("SELECT * FROM nowhere");
    } catch (const weft::Error &error) {
        text += error.what();
    }
    return text;
}

std::string use_postgres() {
    using namespace weft::sql;
    Transaction transaction;
    std::string text;
    for (auto *statement : {"SET TRANSACTION ISOLATION LEVEL REPEATABLE READ", "CREATE TABLE seats (id int PRIMARY KEY)", "SAVEPOINT a"}) {
        execute(statement);
    }
    try {
        execute("INSERT INTO seats VALUES (1), (1)");
    } catch (const weft::Error &) {
        text = server_error()->code + " " + server_error()->detail;
        execute("ROLLBACK TO a");
    }

    std::vector arrays{array({"a,\"\\", nullptr, "NULL", int64_t{7}}), array({Blob{0, 255}})};
    Rows found = query("SELECT current_setting('transaction_isolation'), $1::text[]::text, $2::bytea[]::text", arrays);
    for (const Value &field : found.rows.at(0)) text += " " + std::get<std::string>(field);
    return text;
}

std::string post(const std::string &url) try {
    weft::Response response = weft::fetch("POST", url, {}, "sent");
    return std::to_string(response.status) + " " + response.body;
} catch (const weft::Error &error) {
    return error.what();
}

std::string call() {
    actor_string_t name = weft::lend("Zoë"), result, error;
    return weft::take(app_shop_short_codes_greet(&name, &result, &error) ? &result : &error);
}

std::string special() try {
    return std::vector<std::string>{}.at(1);
} catch (const std::out_of_range &) {
    return "out_of_range";
}

} // namespace

weft::Response weft::handle(weft::Request &request) {
    std::string_view path = request.path();
    std::string q = request.parameter("q").value_or("");
    if (path == "/kv") return {.body = kv()};
    if (path == "/sql") return {.body = use_sql()};
    if (path == "/postgres") return {.body = use_postgres()};
    if (path == "/fetch") return {.body = post(q)};
    if (path == "/call") return {.body = call()};
    if (path == "/random") return {.body = std::to_string(std::random_device{}()) + std::to_string(std::random_device{}())};
    if (path == "/crash") throw std::runtime_error{"the reason for the crash"};
    if (path == "/special") return {.body = special()};
    std::string seen = std::string{request.method()} + " " + std::string{request.header("X-Test").value_or("")} + " " + q;
    return {.status = 201, .headers = {{"x-seen", seen}}, .body = request.body()};
}
