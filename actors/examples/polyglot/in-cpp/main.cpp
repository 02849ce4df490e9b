#include <string>

#include "actor_cpp.h"

wit::string exports::app::actors::in_cpp::Visit(std::string_view path) {
    return ::app::actors::in_zig::Visit(std::string{path} + ", C++");
}
