module vltava.test/cluster

go 1.21
