# The replica node of n2 restarted while n2 had nothing to send. So n2 did not notice that its replica was gone.
nodes 3
c0 connects to n2 v3 kept
c4 connects to n2 v3 clean
kill n0
c4 sends b 2
restart n0
kill n2
