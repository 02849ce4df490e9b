# The flags of `weft host`. Restart the host after a change. Generated as a30ea3ce7232
http: "127.0.5.2:18080"
