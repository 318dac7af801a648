#!/usr/bin/env escript
%% Writes an archive as `emqx ctl data export` does, with the real Mnesia.
%%
%%     escript export.escript TABLES ARCHIVE RELEASE
%%
%% TABLES is a file with an Erlang expression: a list of {Table, Records}. A record lacks the name of its table.
%% A cluster.hocon in the current directory goes into the archive.

main([TablesFile, Archive, Release]) ->
    {ok, Tables} = file:script(TablesFile),
    Root = "emqx-export-2026-01-01-12-00-00.000",
    ok = filelib:ensure_path(filename:join(Root, "mnesia")),
    ok = file:write_file(filename:join(Root, "META.hocon"), ["edition = ce\nversion = \"", Release, "\"\n"]),
    file:rename("cluster.hocon", filename:join(Root, "cluster.hocon")),
    ok = mnesia:start(),
    [back_up(Table, Records, filename:join([Root, "mnesia", Table])) || {Table, Records} <- Tables],
    ok = erl_tar:create(Archive, [Root], [compressed]),
    ok = file:del_dir_r(Root).

back_up(Table, Records, File) ->
    Size = case Records of [] -> 2; [First | _] -> tuple_size(First) end,
    Fields = [list_to_atom("field" ++ integer_to_list(N)) || N <- lists:seq(1, Size)],
    {atomic, ok} = mnesia:create_table(Table, [{type, ordered_set}, {attributes, Fields}]),
    [ok = mnesia:dirty_write(erlang:insert_element(1, Record, Table)) || Record <- Records],
    %% EMQX's tables are on the disk. Without this option, the backup of a table in memory is empty.
    {ok, Checkpoint, _} = mnesia:activate_checkpoint([{min, [Table]}, {ram_overrides_dump, true}]),
    ok = mnesia:backup_checkpoint(Checkpoint, File).
