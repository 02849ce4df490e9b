# The flags of `weft host`. Restart the host after a change. Generated as 03690f651fbe
http: "127.0.5.1:18080"
