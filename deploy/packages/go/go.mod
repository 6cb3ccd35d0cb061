module vltava-cluster

go 1.21
