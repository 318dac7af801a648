# NoLoss: the session of c1 moved from n2 to n1 while n0 could not forward message 1 to n2.
nodes 3
c0 connects to n0 v5 clean
c1 connects to n2 v5 kept
c1 subscribes a 1
cut n0 n2
c1 tears
c0 sends a 1
c1 connects to n1 v5 kept
heal
