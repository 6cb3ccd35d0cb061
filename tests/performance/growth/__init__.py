"""How a broker's CPU time and memory grow with the number of objects of each kind."""
