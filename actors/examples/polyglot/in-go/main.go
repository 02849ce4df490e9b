package main

import next "weft/actors/in-go/app_actors_in_c"

func main() {}

// Visit implements the interface in-go.
func Visit(path string) string { return next.Visit(path + ", Go") }
