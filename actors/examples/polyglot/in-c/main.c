#include <stdlib.h>

#include "actor.h"
#include "weft.h"

void exports_app_actors_in_c_visit(actor_string_t *path, actor_string_t *result) {
    weft_bytes longer = weft_format("%.*s, C", (int)path->len, (char *)path->ptr);
    app_actors_in_cpp_visit(&(actor_string_t){(uint8_t *)longer.data, longer.len}, result);
    free(longer.data);
    actor_string_free(path);
}
