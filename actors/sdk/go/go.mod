module weft

go 1.25
