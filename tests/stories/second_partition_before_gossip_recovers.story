# Acknowledged: the message was acknowledged and never came to c3. n2 held n1 to be down at once when the link closed, for gossip
# still said so of the cut before. Seed 605276, shortened by hand.
nodes 3
stall n2
c3 connects to n1 v3 clean
c3 subscribes a/c 1
outlast
c4 connects to n2 v5 clean
settle
slow n1 n2 13
c4 sends a/c 1
kill n2
