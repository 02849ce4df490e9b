// Passes each request to weft::handle.
#include "weft.hpp"

void weft_handle(const weft_request *own) {
    try {
        weft::Request request{*own};
        weft::Response response = weft::handle(request);
        // The handler may have streamed its response with the functions of weft.h.
        if (response.status != 200) weft::detail::check(weft_set_status(response.status));
        for (const auto &[name, value] : response.headers) {
            weft::detail::check(weft_set_header(weft::detail::c_str(name), weft::detail::c_str(value)));
        }
        weft_write(response.body.data(), response.body.size());
    } catch (const std::exception &error) {
        weft_fail(weft_format("the handler threw an exception: %s", error.what()).data);
    }
}
