#include "weft.hpp"

void exports_app_actors_in_cpp_visit(actor_string_t *path, actor_string_t *result) {
    std::string text = weft::take(path) + ", C++";
    actor_string_t longer = weft::lend(text);
    app_actors_in_zig_visit(&longer, result);
}
